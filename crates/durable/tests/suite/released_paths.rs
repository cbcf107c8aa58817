//! The released items that now belong to the crate `values`. The comparison of APIs does not follow a re-export into another crate.

use durable::{ByNumber, ByTime, Descending, Value, ValueError};
use genserver::cbor::{self, Error, Form, Ignored};
use genserver::signature::{Mismatch, Signature};

#[test]
fn they_keep_their_paths_and_their_types() -> Result<(), Box<dyn std::error::Error>> {
    let encoded: [Result<Vec<u8>, Error>; 3] =
        [cbor::encode(&7), cbor::encode_as(&7, Form::Readable), cbor::encode_sorted(&7, Form::Compact)];
    assert_eq!(encoded, [Ok(vec![7]), Ok(vec![7]), Ok(vec![7])]);
    assert_eq!((Form::of(&[7]).mark(), cbor::in_body(&[7])), (&[][..], None));
    assert_eq!(cbor::decode_noting_hash_order(&[7]), Ok((7, false)));
    assert!(!cbor::decode_grown::<String>(&[7]).unwrap_err().is_other_variant());

    let (number, ignored): (u8, Ignored) = cbor::decode(&[7])?;
    ignored.check_numbers(&number)?;
    assert!(ignored.is_empty() && ignored.candidates().is_empty());
    let Ignored {
        fields,
        with_value: None,
        is_partial: false,
        form,
        lacks_fields: false,
        may_differ: false,
        ..
    } = ignored
    else {
        panic!("nothing was ignored")
    };
    assert_eq!((fields.len(), form), (0, Form::Compact));

    let signature = Signature::from_bytes(Signature::of_type::<u8>().as_bytes());
    assert_eq!((signature.is_empty(), signature.to_string()), (false, "u8".to_owned()));
    let _fields =
        |Mismatch { written, expected, reason, is_reply, .. }| (written, expected, reason, is_reply);

    let value: Result<Value, ValueError> = "[7]".parse();
    assert_eq!(value?.to_string(), serde_json::to_string(&[Descending(ByNumber(ByTime(7)))])?);
    Ok(())
}
