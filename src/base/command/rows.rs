//! The bytes of the values of a large result, which a node hashes or keeps in a file. Pure
//! functions.

use super::bytes::{Input, decode_value, encode_value, kind_of};
use super::{DecodeError, Value};

pub fn encode(values: &[Value], out: &mut Vec<u8>) {
    for value in values {
        out.push(kind_of(value.as_ref()));
        encode_value(out, value.as_ref());
    }
}

pub fn decode(bytes: &[u8]) -> Result<Vec<Value>, DecodeError> {
    let mut input = Input::new(bytes);
    let mut values = Vec::new();
    while let Ok(kind) = input.u8() {
        values.push(decode_value(&mut input, kind)?);
    }
    Ok(values)
}
