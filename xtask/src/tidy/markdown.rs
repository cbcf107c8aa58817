//! The links and headings of a Markdown text.

use pulldown_cmark::{Event, Options, Parser, Tag};

/// The targets of links and images, with their lines.
pub(super) fn links(text: &str) -> impl Iterator<Item = (usize, String)> {
    Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter().filter_map(
        |(event, place)| match event {
            Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                Some((1 + text[..place.start].matches('\n').count(), dest_url.into_string()))
            }
            _ => None,
        },
    )
}

/// The source of each heading.
pub(super) fn headings(text: &str) -> impl Iterator<Item = &str> {
    let events = Parser::new(text).into_offset_iter();
    events
        .filter(|(event, _)| matches!(event, Event::Start(Tag::Heading { .. })))
        .map(|(_, place)| &text[place])
}
