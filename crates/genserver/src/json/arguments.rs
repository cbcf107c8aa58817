//! Reads a message whose fields are the arguments of a method: by name, by position, or as one bare value.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::value::SeqAccessDeserializer;
use serde::de::{DeserializeOwned, DeserializeSeed, Error, IgnoredAny, SeqAccess};
use serde_json::de::StrRead;
use serde_json::{Deserializer, Result, from_str};

/// Receives a message of any type. It is an `Option` of that type.
pub(super) trait Target {
    fn read(&mut self, text: &str) -> Result<()>;

    /// Reads the text as the value of the only field.
    fn read_bare(&mut self, text: &str) -> Result<()>;

    /// The message that it has received, with the names of its arguments.
    fn write(&self) -> Option<String>;
}

impl<M: Serialize + DeserializeOwned> Target for Option<M> {
    fn read(&mut self, text: &str) -> Result<()> {
        *self = Some(from_str(text)?);
        Ok(())
    }

    fn read_bare(&mut self, text: &str) -> Result<()> {
        let mut json = Deserializer::from_str(text);
        *self = Some(M::deserialize(SeqAccessDeserializer::new(OneValue(Some(&mut json))))?);
        json.end()
    }

    fn write(&self) -> Option<String> {
        let Some(message) = self else { return None };
        serde_json::to_string(message).ok()
    }
}

/// The message is a struct with the fields `names`, or a unit struct if there are none. `None` if it is no list of arguments.
pub(super) fn read(text: &str, names: Option<&[&str]>, message: &mut dyn Target) -> Result<()> {
    let Some(names) = names else { return message.read(text) };
    match names {
        [] if is_empty(text) => message.read("null"),
        // serde's error would name the struct, which the caller does not know.
        [] => message.read(text).map_err(|_| Error::custom("it takes no arguments")),
        // If both forms fit, the name wins. If neither does, the error is about the form that the caller meant.
        [name] if has_only_key(text, name) => {
            // A type whose fields are all optional would take any object as its bare value, and ignore the key.
            message.read(text).or_else(|error| {
                (message.read_bare(text).is_ok() && has_field(message, name)).then_some(()).ok_or(error)
            })
        }
        [name] => message.read_bare(text).or_else(|error| {
            message.read(text).map_err(|_| Error::custom(format_args!("argument `{name}`: {error}")))
        }),
        _ if from_str::<()>(text).is_ok() => message.read("{}"),
        _ => message.read(text),
    }
}

/// Applies `search`, which reads a message by name or by position, to each form that [`read`] accepts.
#[cfg(feature = "schema")]
pub(super) fn quoted_integers(
    text: &str,
    names: Option<&[&str]>,
    search: fn(&str) -> Vec<usize>,
) -> Vec<usize> {
    let Some([name]) = names else { return search(text) };
    let listed = || search(text);
    let bare = || Vec::from_iter(search(&format!("[{text}]")).into_iter().filter_map(|at| at.checked_sub(1)));
    let forms: [&dyn Fn() -> Vec<usize>; 2] =
        if has_only_key(text, name) { [&listed, &bare] } else { [&bare, &listed] };
    forms.into_iter().map(|form| form()).find(|found| !found.is_empty()).unwrap_or_default()
}

fn is_empty(text: &str) -> bool {
    from_str::<[IgnoredAny; 0]>(text).is_ok() || keys(text).is_some_and(|keys| keys.is_empty())
}

fn has_only_key(text: &str, name: &str) -> bool {
    keys(text).is_some_and(|keys| keys.len() == 1 && keys.contains_key(name))
}

/// Whether the only argument, `name`, has a field of its own name.
fn has_field(message: &dyn Target, name: &str) -> bool {
    type Arguments = BTreeMap<String, BTreeMap<String, IgnoredAny>>;

    let arguments = message.write().and_then(|text| from_str::<Arguments>(&text).ok());
    arguments.is_some_and(|arguments| arguments.values().any(|fields| fields.contains_key(name)))
}

/// `None` unless the text is an object.
fn keys(text: &str) -> Option<BTreeMap<String, IgnoredAny>> {
    from_str(text).ok()
}

/// A sequence whose only element is a whole JSON text.
struct OneValue<'a, 'de>(Option<&'a mut Deserializer<StrRead<'de>>>);

impl<'de> SeqAccess<'de> for OneValue<'_, 'de> {
    type Error = serde_json::Error;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>> {
        self.0.take().map(|json| seed.deserialize(json)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Update<T> {
        patch: T,
    }

    fn argument<T: Serialize + DeserializeOwned>(text: &str) -> Result<T> {
        let mut message = None::<Update<T>>;
        read(text, Some(&["patch"]), &mut message).map(|()| message.unwrap().patch)
    }

    #[test]
    fn a_wrong_named_argument_is_not_taken_for_a_bare_one_with_defaults() {
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct Patch {
            limit: Option<u32>,
        }

        assert_eq!(argument::<Patch>(r#"{"patch":{"limit":5}}"#).unwrap(), Patch { limit: Some(5) });
        let error = argument::<Patch>(r#"{"patch":{"limit":-1}}"#).unwrap_err().to_string();
        assert!(error.contains("invalid value: integer `-1`"), "{error}");
    }

    #[test]
    fn a_bare_argument_may_have_a_field_of_its_own_name() {
        assert_eq!(argument::<Update<u8>>(r#"{"patch":5}"#).unwrap().patch, 5);
        assert_eq!(argument::<BTreeMap<String, u8>>(r#"{"patch":5}"#).unwrap()["patch"], 5);
    }
}
