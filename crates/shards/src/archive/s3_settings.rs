//! Checks the settings of an S3 archive. The client accepts any text, and panics or fails only when it signs a request.
//!
//! An error names the variable and never its value, which may be a secret.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;

use netkernel::input::variable;

pub(super) fn check_bucket(name: &str) -> Result<(), String> {
    match is_name(name) && name.contains(char::is_alphanumeric) {
        true => Ok(()),
        false => Err("the name of a bucket has letters, digits, dots and hyphens".to_owned()),
    }
}

/// The `AWS_` variables for the client, in their order. Those that it would not use are left out, and so cannot fail a start.
pub(super) fn read(
    environment: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<(String, String)>, String> {
    let named = environment.filter_map(|(name, raw)| Some((name.into_string().ok()?, raw)));
    let mut given = Vec::from_iter(named);
    let has_proxy =
        given.iter().any(|(name, raw)| PROXIES.contains(&&*name.to_ascii_uppercase()) && !raw.is_empty());
    given.retain(|(name, _)| name.starts_with("AWS_"));
    let is_set = |wanted: &str| given.iter().any(|(name, raw)| name == wanted && !raw.is_empty());
    let mut variables = Vec::new();
    for (name, raw) in given.iter().filter(|(name, _)| !replacement(name).is_some_and(is_set)) {
        if let Some(value) = value(name, raw).map_err(|reason| format!("{name}: {reason}"))? {
            variables.push((name.clone(), value));
        }
    }
    if is_plain_loopback(&variables) && !has_proxy && given.iter().all(|(name, _)| name != ALLOW_HTTP) {
        variables.push((ALLOW_HTTP.to_owned(), "true".to_owned()));
    }
    check_together(&variables.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect())?;
    Ok(variables)
}

/// Whether the endpoint is `http://` on this machine. A name could resolve to any address.
fn is_plain_loopback(variables: &[(String, String)]) -> bool {
    let address = |url: &str| url.strip_prefix("http://")?.split('/').next()?.parse::<SocketAddr>().ok();
    let mut endpoints = variables.iter().filter(|(name, _)| ENDPOINTS.contains(&name.as_str())).peekable();
    endpoints.peek().is_some()
        && endpoints.all(|(_, url)| address(url).is_some_and(|at| at.ip().is_loopback()))
}

/// The variable that the client prefers to this one.
fn replacement(name: &str) -> Option<&'static str> {
    match name {
        "AWS_ENDPOINT" | "AWS_ENDPOINT_URL" => Some("AWS_ENDPOINT_URL_S3"),
        "AWS_DEFAULT_REGION" => Some("AWS_REGION"),
        _ => ROLE_ENDPOINTS.contains(&name).then_some(KEY),
    }
}

/// `None` if the variable counts as unset.
fn value(name: &str, raw: &OsStr) -> Result<Option<String>, String> {
    let text = || variable::value(name, raw).map_err(|mistake| mistake.to_string());
    Ok(match name {
        // Without one of these three, the client would turn to Amazon or to the machine's role.
        _ if ENDPOINTS.contains(&name) => Some(url(text()?.ok_or(EMPTY)?)?),
        KEY => Some(header(credential(raw)?.ok_or(EMPTY)?)?),
        SECRET => Some(credential(raw)?.ok_or(EMPTY)?.to_owned()),
        "AWS_SESSION_TOKEN" | "AWS_TOKEN" => credential(raw)?.map(header).transpose()?,
        _ if REGIONS.contains(&name) => text()?.map(header).transpose()?,
        _ if ROLE_ENDPOINTS.contains(&name) => text()?.map(url).transpose()?,
        _ if SWITCHES.contains(&name) => {
            text()?.map(variable::boolean).transpose()?.map(|is_on| is_on.to_string())
        }
        _ => raw.to_str().map(str::to_owned),
    })
}

fn check_together(variables: &BTreeMap<&str, &str>) -> Result<(), String> {
    if variables.contains_key(KEY) != variables.contains_key(SECRET) {
        return Err(format!("set both {KEY} and {SECRET}, or neither"));
    }
    let allows_http = variables.get(ALLOW_HTTP) == Some(&"true");
    let has_endpoint = ENDPOINTS.iter().any(|name| variables.contains_key(name));
    for (name, value) in variables {
        if ENDPOINTS.contains(name) && value.starts_with("http:") && !allows_http {
            return Err(format!(
                "{name}: `http://` is not encrypted: use `https://`, or set AWS_ALLOW_HTTP=true"
            ));
        }
        // It then is part of a host name.
        if REGIONS.contains(name) && !has_endpoint && !is_name(value) {
            return Err(format!("{name}: expected a region such as `eu-central-1`"));
        }
    }
    Ok(())
}

/// A credential may contain `$` or `#`, so only the white space around it is removed.
fn credential(raw: &OsStr) -> Result<Option<&str>, &'static str> {
    let text = variable::trimmed(raw.to_str().ok_or("it is not UTF-8")?);
    if text.contains(char::is_control) {
        return Err("it has a line break or another control character");
    }
    Ok(Some(text).filter(|text| !text.is_empty()))
}

/// A value that is sent in an HTTP header.
fn header(text: &str) -> Result<String, &'static str> {
    match text.chars().all(|letter| letter.is_ascii_graphic() && !"\"'".contains(letter)) {
        true => Ok(text.to_owned()),
        false => Err("it has a space, a quote, or a character that is not printable ASCII"),
    }
}

fn url(text: &str) -> Result<String, &'static str> {
    let (scheme, rest) = text.split_once("://").unwrap_or_default();
    let scheme = scheme.to_ascii_lowercase();
    if scheme != "https" && scheme != "http" {
        return Err("it must begin with `https://` or `http://`");
    }
    if rest.contains('@') {
        return Err("credentials belong in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY");
    }
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let host = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
        None => authority,
        Some((host, port)) if port.parse::<NonZeroU16>().is_ok() && !port.starts_with('+') => host,
        Some(_) => return Err("its port must be a number from 1 to 65535"),
    };
    if !is_host(host)
        || !path.chars().all(|letter| letter.is_ascii_alphanumeric() || "/-._~%:+=,".contains(letter))
    {
        return Err("expected `https://host`, with an optional port and path");
    }
    Ok(format!("{scheme}://{rest}"))
}

fn is_host(host: &str) -> bool {
    if let Some(address) = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return address.parse::<Ipv6Addr>().is_ok();
    }
    let host = host.strip_suffix('.').unwrap_or(host);
    // In a URL, a host that ends with a number is an address.
    match host.rsplit('.').next().is_some_and(|last| last.bytes().all(|byte| byte.is_ascii_digit())) {
        true => host.parse::<Ipv4Addr>().is_ok(),
        false => host.split('.').all(is_name),
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter))
}

const KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const ALLOW_HTTP: &str = "AWS_ALLOW_HTTP";
const PROXIES: [&str; 3] = ["HTTP_PROXY", "ALL_PROXY", "AWS_PROXY_URL"];
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"];
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];
/// Where the credentials of a role come from.
const ROLE_ENDPOINTS: [&str; 3] =
    ["AWS_ENDPOINT_URL_STS", "AWS_METADATA_ENDPOINT", "AWS_CONTAINER_CREDENTIALS_FULL_URI"];
/// The client checks its other options when it is built, but does not name the variable.
const SWITCHES: [&str; 2] = [ALLOW_HTTP, "AWS_VIRTUAL_HOSTED_STYLE_REQUEST"];
const EMPTY: &str = "it is empty: give it a value, or unset it";

#[cfg(test)]
mod tests {
    use super::*;

    fn read_with(changes: &[(&str, &str)]) -> Result<BTreeMap<String, String>, String> {
        let mut all =
            BTreeMap::from([(KEY, "dummy"), (SECRET, "dummy"), ("AWS_ENDPOINT", "https://127.0.0.1:9")]);
        all.extend(changes.iter().copied());
        read(all.into_iter().map(|(name, value)| (name.into(), value.into()))).map(BTreeMap::from_iter)
    }

    #[test]
    fn a_mistake_is_named_without_its_value() {
        let endpoints = [
            "127.0.0.1:9",
            "localhost",
            "s3://localhost",
            "https:/localhost",
            "https://https://localhost",
            "https://:9",
            "http://localhost",
            "https://localhost:99999",
            "https://<account>.localhost",
            "https://127.0.0.256",
            "https://::1",
            "https://localhost/a b",
            "https://localhost/?a",
            "https://me:word@localhost",
            "${ENDPOINT}",
            "\t",
        ];
        let others = [
            ("AWS_REGION", "US East"),
            ("AWS_DEFAULT_REGION", "eu\u{2013}west"),
            (KEY, "one\ntwo"),
            (KEY, "\"dummy\""),
            (KEY, "\n"),
            (SECRET, "one\rtwo"),
            ("AWS_SESSION_TOKEN", "one\u{7f}"),
            ("AWS_ALLOW_HTTP", "maybe"),
        ];
        let endpoints = ENDPOINTS.into_iter().flat_map(|name| endpoints.map(|value| (name, value)));
        for (name, value) in endpoints.chain(others) {
            let error = read_with(&[(name, value)]).expect_err(value);
            assert!(error.starts_with(&format!("{name}: ")) && !error.contains(value), "{error}");
        }
        assert!(check_together(&[(KEY, "dummy")].into()).is_err());
        assert!(check_together(&[("AWS_REGION", "eu/west")].into()).is_err());
        assert_eq!(
            ["", "..", "a b", "my-shop.eu"].map(|name| check_bucket(name).is_ok()),
            [false, false, false, true]
        );
    }

    #[test]
    fn a_value_with_one_meaning_is_understood() {
        for (name, given, understood) in [
            ("AWS_ENDPOINT", "\"HTTP://localhost:9/\"\r\n", "http://localhost:9/"),
            ("AWS_ENDPOINT", "https://[::1]", "https://[::1]"),
            ("AWS_ENDPOINT", "https://s_3.localhost./storage/v1/s3", "https://s_3.localhost./storage/v1/s3"),
            ("AWS_REGION", "default:cold ", "default:cold"),
            (KEY, "tenant$user\n", "tenant$user"),
            (SECRET, "${a} #b\"\n", "${a} #b\""),
            ("AWS_PAGER", "any\ntext", "any\ntext"),
        ] {
            assert_eq!(read_with(&[("AWS_ALLOW_HTTP", "Yes"), (name, given)]).unwrap()[name], understood);
        }
    }

    #[test]
    fn plain_http_needs_no_switch_while_it_stays_on_this_machine() {
        let local = ("AWS_ENDPOINT", "http://127.0.0.1:9");
        assert_eq!(read_with(&[local]).unwrap()[ALLOW_HTTP], "true");
        for change in
            [(ALLOW_HTTP, "no"), ("http_proxy", "localhost"), ("AWS_ENDPOINT_URL", "http://192.0.2.1:9")]
        {
            assert!(read_with(&[local, change]).unwrap_err().contains(ALLOW_HTTP));
        }
    }

    #[test]
    fn a_variable_that_has_no_effect_is_not_checked() {
        let unused = [
            ("AWS_ENDPOINT_URL_S3", "https://localhost"),
            ("AWS_ENDPOINT", "?"),
            ("AWS_ENDPOINT_URL_STS", "?"),
            ("AWS_SESSION_TOKEN", ""),
        ];
        assert_eq!(
            Vec::from_iter(read_with(&unused).unwrap().into_keys()),
            [KEY, "AWS_ENDPOINT_URL_S3", SECRET]
        );
    }
}
