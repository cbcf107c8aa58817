//! The plain forms of the functions that read a text in one pass. Release 0.1.6 has these, and has stored hashes of their results.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

pub(super) fn canonical(text: &str) -> Option<String> {
    spelled(serde_json::from_str(text).ok()?, 64)
}

fn spelled(value: &RawValue, depth: usize) -> Option<String> {
    let (text, depth) = (value.get(), depth.checked_sub(1)?);
    match text.as_bytes().first()? {
        b'{' => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            let field = |(name, value)| {
                Some(format!("{}:{}", serde_json::to_string(&name).ok()?, spelled(value, depth)?))
            };
            Some(format!("{{{}}}", fields.into_iter().map(field).collect::<Option<Vec<_>>>()?.join(",")))
        }
        b'[' => {
            let items: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            let items: Option<Vec<_>> = items.into_iter().map(|item| spelled(item, depth)).collect();
            Some(format!("[{}]", items?.join(",")))
        }
        b'"' => serde_json::to_string(&serde_json::from_str::<String>(text).ok()?).ok(),
        b'-' | b'0'..=b'9' => normalized(text),
        _ => Some(text.to_owned()),
    }
}

fn normalized(text: &str) -> Option<String> {
    let (sign, text) = text.strip_prefix('-').map_or(("", text), |magnitude| ("-", magnitude));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = format!("{whole}{fraction}");
    let kept = digits.trim_end_matches('0');
    if kept.is_empty() {
        return Some("0".to_owned());
    }
    let shift = i64::try_from(whole.len()).ok()? - i64::try_from(kept.len()).ok()?;
    let exponent = exponent.parse::<i64>().ok()?.checked_add(shift)?;
    Some(format!("{sign}{}e{exponent}", kept.trim_start_matches('0')))
}

pub(super) fn check_fields(text: &str) -> Result<(), String> {
    let mut objects = Vec::new();
    let mut fields = BTreeSet::new();
    let mut previous = "";
    for (at, token) in tokens(text) {
        match token {
            "{" => objects.push(at),
            "}" => objects.truncate(objects.len().saturating_sub(1)),
            ":" => {
                let name = match previous.contains('\\') {
                    true => serde_json::from_str(previous).unwrap_or_else(|_| previous.to_owned()),
                    false => previous.trim_matches('"').to_owned(),
                };
                if let Some((_, name)) = fields.replace((objects.last().copied(), name)) {
                    return Err(format!("duplicate field `{name}`"));
                }
            }
            other => previous = other,
        }
    }
    Ok(())
}

pub(super) fn is_safe(text: &str) -> bool {
    let is_at_risk = |(_, token): (usize, &str)| {
        let safe = if token.starts_with('"') { f64::DIGITS } else { f32::DIGITS };
        digits(token).len() > safe as usize || token.contains(['e', 'E'])
    };
    check_fields(text).is_ok() && !numbers(text).any(is_at_risk)
}

/// With their offsets.
pub(super) fn numbers(json: &str) -> impl Iterator<Item = (usize, &str)> {
    tokens(json).filter(|(_, token)| {
        digits(token).ends_with(|last: char| last.is_ascii_digit()) && digits(token).parse::<f64>().is_ok()
    })
}

fn digits(token: &str) -> Cow<'_, str> {
    let text = token.trim_matches(['"', '+']);
    let is_grouped = text.bytes().all(|byte| b"0123456789_.+-eE".contains(&byte)) && text.contains('_');
    if is_grouped { text.replace('_', "").into() } else { text.into() }
}

fn tokens(json: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut rest = json;
    std::iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let length = match rest.as_bytes() {
            [] => return None,
            [b'"', contents @ ..] => string_length(contents)? + 2,
            word => word.iter().take_while(|byte| !b",:[]{} \t\r\n".contains(byte)).count().max(1),
        };
        let token = (json.len() - rest.len(), &rest[..length]);
        rest = &rest[length..];
        Some(token)
    })
}

fn string_length(contents: &[u8]) -> Option<usize> {
    let mut length = 0;
    loop {
        length += match contents.get(length)? {
            b'"' => return Some(length),
            b'\\' => 2,
            _ => 1,
        };
    }
}
