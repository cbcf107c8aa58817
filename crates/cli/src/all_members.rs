//! Runs one command on all members, via the connected node. A member that this node has no link to is contacted directly.

use anyhow::Result;
use clusterluck::control::{self, Command, MemberInfo, Recipient};

use crate::args::Options;
use crate::client::Session;
use crate::survey::all;

/// The members that one node knows, including itself.
pub(crate) struct AllMembers<'a> {
    options: &'a Options,
    session: &'a Session,
    others: Vec<MemberInfo>,
}

/// The results of a command, by member id.
pub(crate) type Answers<T> = Vec<(String, Result<T>)>;

impl<'a> AllMembers<'a> {
    pub(crate) async fn of(options: &'a Options, session: &'a Session) -> Result<Self> {
        let mut others = session.ask(&control::Members {}).await?;
        others.retain(|member| member.node.id != session.node_id());
        Ok(Self { options, session, others })
    }

    /// Runs the command on all members. The forwarding node is last, because it may be the only route to the others.
    pub(crate) async fn run<C: Command>(&self, command: &C) -> Answers<C::Answer> {
        let asked = self.others.iter().map(|member| async {
            let answer = Box::pin(self.ask(member, command)).await;
            (member.node.id.clone(), answer)
        });
        let mut answers = all(asked).await;
        answers.push((self.session.node_id().to_owned(), self.session.ask(command).await));
        answers.sort_by(|(one, _), (other, _)| one.cmp(other));
        answers
    }

    async fn ask<C: Command>(&self, member: &MemberInfo, command: &C) -> Result<C::Answer> {
        let id = &member.node.id;
        if member.connected {
            return self.session.ask_on(Some(Recipient::Node(id.clone())), command).await;
        }
        let there = Session::open(&self.options.of(&member.node)?, self.session.format).await?;
        let answer = there.ask(command).await;
        there.close().await;
        answer
    }
}
