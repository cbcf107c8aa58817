//! `ui`: the cluster in a browser, live.
//!
//! Nodes open no port for it. This process queries them, as every command does, and serves one page on the loopback interface:
//!
//! ```text
//! GET  /                              the page, which knows nothing by itself
//! GET  /state                         all that it shows: members are asked when a page asks, and at no other time
//! GET  /owner?key=user:42             who holds a key, and where on the ring it is
//! GET  /key?key=user:42               its state in each layer that has it
//! GET  /durable                       the kinds, indexes and streams of the durable store
//! GET  /durable/keys?kind=orders      a page of keys; also /durable/key, /durable/rows and /durable/index
//! GET  /workflows?status=paused       a page of runs; /workflows/run?kind=orders&key=17 is one with its journal
//! POST /workflows/retry?kind=…&key=…  also the other changes of one run, and /workflows/signal with `name` and the JSON body
//! POST /workflows/all/delete?kind=…   changes a page of the runs that match a filter; /workflows/counts counts them by status
//! GET  /workflows/queues              the queues; POST /workflows/queue/pause?queue=… changes one
//! GET  /messages?server=echo&on=ash   what a gen_server takes; without `on`, also a keyed or durable kind
//! POST /call/echo/say?key=user:42     calls a gen_server or a keyed or durable kind with the JSON body; `on=ash` for that of a member
//! POST /cast/echo/say?on=ash          the same for a message that is not answered
//! ```
//!
//! It changes no membership. [`guard`] authorises requests. [`document`], [`layers`], [`store`] and [`workflows`] supply the page's data.
//! The page's views are addressed by the URL's fragment. `views.js` lists them.

mod document;
mod guard;
mod http;
mod layers;
mod quorums;
mod store;
mod target;
mod workflows;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use clusterluck::control::process::{Acceptor, Signals};
use clusterluck::control::{self, Failure, Recipient};
use clusterluck::hashring::HashRing;
use clusterluck::netkernel::{Address, Cookie};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, REFERRER_POLICY};
use hyper::{Method, Request, Response, StatusCode};
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use self::guard::Guard;
use self::http::{connection, said};
use self::layers::{Directory, Layers};
use self::store::Read;
use self::target::Target;
use crate::args::Options;
use crate::client::Session;
use crate::commands::call::{INPUT_BYTES_MAX, check, message, send};
use crate::commands::servers::Message;
use crate::cookie::reason;
use crate::doctor::Rounds;
use crate::output::{self, Format, failure_document, print_line};
use crate::render::json::{Node, document, each, success};
use crate::render::text::STRONG;
use crate::survey::Survey;

#[derive(Debug, Args)]
pub(crate) struct Ui {
    /// Port of the page on this machine [default: any free port]
    #[arg(long, value_name = "PORT", default_value_t = 0, hide_default_value = true)]
    page_port: u16,
    /// Disable calls, casts and changes of runs from the page, and show no stored keys or values
    #[arg(long)]
    read_only: bool,
}

document! {
    struct Served {
        /// The URL to open in a browser.
        #[cfg_attr(test, schemars(regex(pattern = r"^http://127\.0\.0\.1:[0-9]+/\?token=[0-9a-f]{64}$")))]
        url: String,
        /// The token that programs send as `Authorization: Bearer …`.
        #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{64}$")))]
        token: String,
    }
}

impl Ui {
    /// Serves the page until an interrupt.
    pub(crate) async fn run(self, options: &Options, format: Format) -> Result<()> {
        let mut interrupts = Signals::interrupts()?;
        // Check that a node answers before serving the page.
        let rounds = Rounds::begin(Survey::take(options, format).await?);
        let place = Address::new("127.0.0.1", self.page_port)?;
        // Calls take as long as they do for the command line, after the time for a connection.
        let within = options.timeout * 2 + Duration::from_secs(5);
        let mut http = Acceptor::bind(&place, within).await.map_err(|error| {
            anyhow!("cannot serve the page at {place} ({}): give another --page-port", reason(&error))
        })?;
        let (token, nonce) = (Cookie::generate()?.reveal(), Cookie::generate()?.reveal());
        let port = http.address().port();
        // Indentation and comments are stripped, because only editors need them.
        let lines = [
            include_str!("page.html"),
            include_str!("dom.js"),
            include_str!("actions.js"),
            include_str!("page.js"),
            include_str!("servers.js"),
            include_str!("find.js"),
            include_str!("store.js"),
            include_str!("workflows.js"),
            include_str!("runs.js"),
            include_str!("queues.js"),
            include_str!("views.js"),
            "</script></html>",
        ];
        let lines = lines.iter().flat_map(|part| part.lines()).map(str::trim_start);
        let html: Vec<&str> = lines.filter(|line| !line.starts_with("//")).collect();
        let html = html.join("\n").replace("READ_ONLY_OPTION", &self.read_only.to_string());
        let mut layers = Layers::default();
        let first = LastPoll::at(&rounds, &mut layers, rounds.now().at, self.read_only).await;
        let page = Arc::new(Page {
            guard: Guard::new(token.to_string()),
            html: html.replace("NONCE", &nonce).into(),
            policy: HeaderValue::try_from(format!(
                "default-src 'none'; script-src 'nonce-{}'; style-src 'unsafe-inline'; connect-src 'self'; img-src data:; \
                 base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
                &*nonce
            ))?,
            options: options.clone(),
            read_only: self.read_only,
            wanted: Notify::new(),
            last: watch::Sender::new(first),
        });
        let url = format!("http://127.0.0.1:{port}/?token={}", &*token);
        match format {
            Format::Json => {
                print_line(format, &success(Served { url, token: token.to_string() }).to_string())?;
            }
            Format::Text => {
                print_line(format, &format!("{STRONG}{url}{STRONG:#}"))?;
                output::note("open it in a browser on this machine; ctrl-c ends");
            }
        }
        let serving = http.serve(|accepted| {
            let page = Arc::clone(&page);
            connection(accepted, move |request| Arc::clone(&page).respond(request))
        });
        tokio::select! {
            () = interrupts.next() => {}
            () = page.look(rounds, layers) => {}
            () = serving => {}
        }
        Ok(())
    }
}

struct Page {
    guard: Guard,
    html: Bytes,
    policy: HeaderValue,
    options: Options,
    read_only: bool,
    /// Notified when a page requests the state.
    wanted: Notify,
    last: watch::Sender<LastPoll>,
}

/// The last poll of the cluster.
#[derive(Clone)]
struct LastPoll {
    at: Instant,
    /// The page's document, or the reason why no member could be queried.
    state_document: Result<Bytes, Arc<anyhow::Error>>,
    /// The member that answered last.
    way: Options,
    directory: Arc<Directory>,
}

impl LastPoll {
    async fn at(rounds: &Rounds, layers: &mut Layers, began: Instant, read_only: bool) -> Self {
        let now = rounds.now();
        let age = now.at.saturating_duration_since(began);
        let (state_document, directory) = match Box::pin(layers.look(now, age)).await {
            Ok((application, directory)) => {
                let mut picture = document::picture(rounds, age, read_only);
                picture["application"] = application;
                (Ok(picture.to_string().into()), directory)
            }
            Err(error) => (Err(Arc::new(error)), Directory::default()),
        };
        Self { at: Instant::now(), state_document, way: now.way.clone(), directory: Arc::new(directory) }
    }
}

impl Page {
    /// Polls all members on demand, and never returns. A poll is slow if members hang, so no request waits for its end.
    async fn look(&self, mut rounds: Rounds, mut layers: Layers) {
        let began = rounds.now().at;
        loop {
            self.wanted.notified().await;
            match rounds.now().again(&self.options, Format::Json).await {
                Ok(survey) => {
                    rounds.next_round(survey);
                    self.last.send_replace(LastPoll::at(&rounds, &mut layers, began, self.read_only).await);
                }
                Err(error) => self.last.send_modify(|last| {
                    (last.at, last.state_document) = (Instant::now(), Err(Arc::new(error)));
                }),
            }
        }
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let target = Target::of(request.uri());
        let path: Vec<&str> = target.path.iter().map(String::as_str).collect();
        // A browser requests the page with only its URL, which has no token after a reload.
        let is_page = request.method() == Method::GET && path.is_empty();
        let checked = match (is_page, target.bytes("token")) {
            (true, None) => self.guard.check_origin(request.headers()),
            (true, Some(token)) => self.guard.check_token(request.headers(), token),
            (false, _) => self.guard.check(request.headers()),
        };
        if let Err(why) = checked {
            return refused(StatusCode::FORBIDDEN, &anyhow!(why));
        }
        let answer = match (request.method(), &path[..]) {
            (&Method::GET, []) => return self.page(),
            (&Method::GET, ["state"]) => return self.state().await,
            (&Method::GET, ["owner"]) => self.owner(&target).await,
            (&Method::GET, ["messages"]) => self.messages(&target).await,
            (&Method::POST, ["call" | "cast", ..])
            | (&Method::GET, ["key"] | ["durable", _, ..])
            | (_, ["workflows", ..])
                if self.read_only =>
            {
                return refused(StatusCode::FORBIDDEN, &anyhow!(READ_ONLY));
            }
            (&Method::GET, ["key"]) => self.key(&target).await,
            (&Method::GET, ["durable", path @ ..]) => return self.durable(path, &target).await,
            (_, ["workflows", path @ ..]) => return self.workflows(path, &target, request).await,
            (&Method::POST, [how @ ("call" | "cast"), server, tag]) => {
                let Some(body) = body(request).await else { return too_large() };
                self.send(how, [server, tag], &body, &target).await
            }
            _ => return unknown_path(),
        };
        match answer {
            Ok(json) => in_json(StatusCode::OK, json),
            Err(error) => refused(StatusCode::BAD_GATEWAY, &error),
        }
    }

    fn page(&self) -> Response<Full<Bytes>> {
        let mut response = said(StatusCode::OK, self.html.clone());
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
        headers.insert(CONTENT_SECURITY_POLICY, self.policy.clone());
        headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        response
    }

    /// The members' state, which is shared if another page has just polled. If the poll is slow, it returns the previous state.
    async fn state(&self) -> Response<Full<Bytes>> {
        let mut last = self.last.subscribe();
        if last.borrow_and_update().at.elapsed() > FRESH {
            self.wanted.notify_one();
            drop(tokio::time::timeout(POLL_WAIT, last.changed()).await);
        }
        let state_document = last.borrow().state_document.clone();
        match state_document {
            Ok(json) => in_json(StatusCode::OK, json),
            Err(error) => refused(StatusCode::BAD_GATEWAY, &error),
        }
    }

    async fn owner(&self, target: &Target) -> Result<String> {
        let key = target.bytes("key").unwrap_or_default();
        let command = control::Owner { key: key.to_vec(), replicas: REPLICAS };
        let holders = self.ask(None, &command).await?;
        // All rings hash keys to the same tokens.
        let token = HashRing::<String>::new().token(key).get();
        let turn = f64::from(u32::try_from(token >> 32).unwrap_or_default()) / 2_f64.powi(32);
        Ok(json!({"turn": turn, "holders": each(&holders, Node::new)}).to_string())
    }

    async fn key(&self, target: &Target) -> Result<String> {
        let key = target.bytes("key").and_then(|key| str::from_utf8(key).ok()).filter(|key| !key.is_empty());
        let key = key.ok_or_else(|| anyhow!("give a `key` in UTF-8"))?;
        let directory = Arc::clone(&self.last.borrow().directory);
        let session = self.session().await?;
        let found = Box::pin(directory.find(&session, key)).await;
        session.close().await;
        Ok(found.to_string())
    }

    async fn durable(&self, path: &[&str], target: &Target) -> Response<Full<Bytes>> {
        let answer = async {
            let Some(read) = Read::of(path, target)? else { return Ok(unknown_path()) };
            let member = self.last.borrow().directory.store();
            let session = self.session().await?;
            let answer = Box::pin(read.answer(&session, member)).await;
            session.close().await;
            answer.map(|answer| in_json(StatusCode::OK, answer.to_string()))
        };
        answer.await.unwrap_or_else(|error| failed(&error))
    }

    async fn workflows(
        &self,
        path: &[&str],
        target: &Target,
        request: Request<Incoming>,
    ) -> Response<Full<Bytes>> {
        let method = request.method().clone();
        let Some(body) = body(request).await else { return too_large() };
        let answer = async {
            let Some(request) = workflows::Request::of(&method, path, target, &body)? else {
                return Ok(unknown_path());
            };
            let member = self.last.borrow().directory.store();
            let session = self.session().await?;
            let answer = Box::pin(request.answer(&session, member)).await;
            session.close().await;
            answer.map(|answer| in_json(StatusCode::OK, answer))
        };
        answer.await.unwrap_or_else(|error| failed(&error))
    }

    async fn messages(&self, target: &Target) -> Result<String> {
        let server = target.text("server").unwrap_or_default();
        let host = self.last.borrow().directory.host(&server).map(|id| Recipient::Node(id.to_owned()));
        let messages = self.ask(recipient(target)?.or(host), &control::Messages { server }).await?;
        Ok(serde_json::to_string(&each(&messages, Message::new))?)
    }

    async fn send(
        &self,
        how: &str,
        [server, tag]: [&str; 2],
        body: &[u8],
        target: &Target,
    ) -> Result<String> {
        let text = String::from_utf8(body.to_vec()).map_err(|_| anyhow!("the message is not UTF-8"))?;
        check(&text).map_err(|error| {
            anyhow!(r#"the message is not valid JSON: {error}; a string needs quotes, as in "Ada""#)
        })?;
        let (to, message) = (recipient(target)?, message(server.to_owned(), tag, text));
        let session = self.session().await?;
        let host = self
            .last
            .borrow()
            .directory
            .host(server)
            .filter(|id| *id != session.node_id())
            .map(str::to_owned);
        let reply = send(&session, to, host.map(Recipient::Node), message, how == "cast", None).await;
        session.close().await;
        reply
    }

    async fn ask<C: control::Command>(&self, to: Option<Recipient>, command: &C) -> Result<C::Answer> {
        let session = self.session().await?;
        let answer = session.ask_on(to, command).await;
        session.close().await;
        answer
    }

    /// Connects to the member that answered last.
    async fn session(&self) -> Result<Session> {
        let way = self.last.borrow().way.clone();
        Session::open(&way, Format::Json).await
    }
}

/// The member that a request names, or a key's replica.
fn recipient(target: &Target) -> Result<Option<Recipient>> {
    match (target.bytes("key"), target.text("on")) {
        (Some(_), Some(_)) => bail!("give `key` or `on`, not both: each names a member"),
        (Some(key), None) => Ok(Some(Recipient::Holder(key.to_vec()))),
        (None, on) => Ok(on.map(Recipient::Node)),
    }
}

async fn body(request: Request<Incoming>) -> Option<Bytes> {
    Some(Limited::new(request.into_body(), INPUT_BYTES_MAX).collect().await.ok()?.to_bytes())
}

fn too_large() -> Response<Full<Bytes>> {
    let reason = anyhow!("the message is over the limit of {INPUT_BYTES_MAX} bytes, or is incomplete");
    refused(StatusCode::PAYLOAD_TOO_LARGE, &reason)
}

fn failed(error: &anyhow::Error) -> Response<Full<Bytes>> {
    let is_invalid = matches!(error.downcast_ref(), Some(Failure::Invalid { .. }));
    refused(if is_invalid { StatusCode::BAD_REQUEST } else { StatusCode::BAD_GATEWAY }, error)
}

fn unknown_path() -> Response<Full<Bytes>> {
    refused(StatusCode::NOT_FOUND, &anyhow!("`clusterluck ui` does not serve this path"))
}

fn refused(status: StatusCode, error: &anyhow::Error) -> Response<Full<Bytes>> {
    in_json(status, failure_document(error).to_string())
}

fn in_json(status: StatusCode, json: impl Into<Bytes>) -> Response<Full<Bytes>> {
    let mut response = said(status, json);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

const READ_ONLY: &str = "this page was started with --read-only, so it sends no messages and shows no stored keys or values: \
    start `clusterluck ui` without that option";
/// Pages that poll within this time get the same state.
const FRESH: Duration = Duration::from_secs(1);
/// Longer than healthy members take, and shorter than a user would wait.
const POLL_WAIT: Duration = Duration::from_secs(3);
/// As many as a call by key tries.
const REPLICAS: u32 = 3;
