//! The comments on a project, which browsers follow live.

use clusterluck::app::prelude::*;
use schemars::JsonSchema;

pub(crate) const PROJECTS: Server<Project> = Server::named("projects");
pub(crate) const COMMENTS: Field<Log<Comment>> = field!(PROJECTS, comments);

#[derive(Default, Serialize, Deserialize, Wire)]
pub(crate) struct Project {
    comments: Log<Comment>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Comment {
    second: u32,
    text: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Rejection {
    Empty,
    TooLong { bytes_max: usize },
}

#[clusterluck::server]
impl Project {
    /// Comments on a second of the video. Returns the number of the comment.
    async fn comment(&mut self, second: u32, text: String) -> Result<u64, Rejection> {
        match text.len() {
            0 => Err(Rejection::Empty),
            1..=BYTES_MAX => Ok(self.comments.push(Comment { second, text })),
            _ => Err(Rejection::TooLong { bytes_max: BYTES_MAX }),
        }
    }
}

const BYTES_MAX: usize = 2_000;
