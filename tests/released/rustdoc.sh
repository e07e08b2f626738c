#!/bin/sh
# Runs rustdoc for compare.py. JSON is an unstable output. If cargo itself saw RUSTC_BOOTSTRAP, it would rebuild libraries.
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json --cap-lints allow \
    --document-private-items --document-hidden-items
