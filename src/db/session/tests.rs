//! Sessions on layers and in the applier.
