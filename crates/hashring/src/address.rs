//! Network addresses as nodes.

use core::fmt::{self, Write};
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};

use crate::{FromRingId, RingNode};

/// The id of a network address: its text, such as `10.0.0.1:11211` or `[::1]:80`. An address and its string have the same points.
#[derive(Clone, Copy, Debug)]
pub struct AddressId(Text);

/// The text of an address or an integer, on the stack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Text {
    bytes: [u8; TEXT_BYTES_MAX],
    len: usize,
}

impl AsRef<[u8]> for AddressId {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref()
    }
}

impl Text {
    pub(crate) fn of(value: &dyn fmt::Display) -> Self {
        let mut text = Text { bytes: [0; TEXT_BYTES_MAX], len: 0 };
        write!(text, "{value}").expect("the longest address and the longest integer fit");
        text
    }
}

impl AsRef<[u8]> for Text {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

impl Write for Text {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = self.len + text.len();
        self.bytes.get_mut(self.len..end).ok_or(fmt::Error)?.copy_from_slice(text.as_bytes());
        self.len = end;
        Ok(())
    }
}

macro_rules! address_id {
    ($($address:ty)*) => {$(
        impl RingNode for $address {
            type Id<'a> = AddressId;

            fn ring_id(&self) -> AddressId {
                AddressId(Text::of(self))
            }
        }

        impl FromRingId for $address {
            fn from_ring_id(id: &[u8]) -> Option<Self> {
                let address: Self = str::from_utf8(id).ok()?.parse().ok()?;
                (address.ring_id().as_ref() == id).then_some(address)
            }
        }
    )*};
}

address_id! { SocketAddr SocketAddrV4 SocketAddrV6 IpAddr Ipv4Addr Ipv6Addr }

const TEXT_BYTES_MAX: usize = "[ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff%4294967295]:65535".len();
