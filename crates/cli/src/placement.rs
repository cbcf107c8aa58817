//! Rebuilds the ring from a member's list, so that keys can be placed locally.

use clusterluck::control::MemberInfo;
use clusterluck::hashring::{HashRing, NodeSpec};

/// The ring of these members. `None` if its fingerprint differs: the node's release then places keys differently.
pub(crate) fn ring<'a>(
    members: impl IntoIterator<Item = &'a MemberInfo>,
    fingerprint: &str,
) -> Option<HashRing<String>> {
    // A member that is still joining owns no keys.
    let placed = members.into_iter().filter(|member| member.status != "joining").map(|member| {
        let spec = NodeSpec::new(member.node.id.clone()).weight(member.weight);
        member.zone.iter().fold(spec, |spec, zone| spec.zone(zone.as_str()))
    });
    let ring = HashRing::builder().nodes(placed).build().ok()?;
    (ring.fingerprint().to_string() == fingerprint).then_some(ring)
}
