//! The web dashboard: a static page, and a JSON interface that requires a token.
//!
//! The token is in the fragment of the printed URL, and the page's script sends it in a header.
//! Browsers add no credentials by themselves, so other sites can neither forge requests nor read
//! anything through DNS rebinding.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::Path;

use clap::Args;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY};
use hyper::{Method, Request, StatusCode};
use interbot::api::{Error, ErrorKind};
use serde::Serialize;
use serde_json::json;
use subtle::ConstantTimeEq;
use tokio::sync::Mutex;

use super::{Action, Monitor, Outcome};
use crate::error::{Result, invalid};
use crate::http::{self, Handler, Response, respond, text};
use crate::output::{Output, bot_options, complete_error, shell_word};

/// Maximum size in bytes of an action. It allows for the longest value and the one that it
/// replaces, with escapes.
const MAX_BODY_LEN: usize = 1 << 20;
/// The number of changes that are recognised if they arrive again.
const MAX_RECENT_CHANGES: usize = 64;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

#[derive(Args)]
pub(crate) struct WebArgs {
    /// The address on which to serve. There is no TLS, so use a tunnel for remote access, such as
    /// `ssh -L 7780:127.0.0.1:7780 HOST`
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:7780")]
    listen: SocketAddr,
    /// Do not permit voting, proposing, inviting or editing data
    #[arg(long)]
    read_only: bool,
}

struct Site {
    monitor: Monitor,
    token: String,
    is_read_only: bool,
    /// The command that serves this dashboard again, for the page to advise once this has ended.
    command: String,
    /// The idempotency keys of the latest changes, newest first.
    recent_changes: Mutex<VecDeque<HeaderValue>>,
}

/// Prints the dashboard's URL, and serves it until the process ends.
pub(crate) async fn web(data_dir: &Path, args: &WebArgs, output: Output) -> Result<()> {
    let monitor = Monitor::start(data_dir).await?;
    let (listener, address) = http::bind(args.listen, "--listen").await?;
    if !address.ip().is_loopback() {
        output.warning("the dashboard has no TLS, so others in the network can read its token");
    }

    let token = hex::encode(&interbot_host::random_seed()[..16]);
    let url = format!("http://{address}/#{token}");
    output.print(&json!({ "url": url }), || url.clone())?;
    output.note("Open this link in a browser, and keep it private. Press Ctrl-C to stop.");

    let listen = shell_word(&address.to_string(), "IP:PORT");
    let read_only = if args.read_only { " --read-only" } else { "" };
    let site = Site {
        command: format!("interbot web --listen {listen}{read_only}{}", bot_options()),
        monitor,
        token,
        is_read_only: args.read_only,
        recent_changes: Mutex::default(),
    };
    match http::serve(&listener, site).await {}
}

impl Handler for Site {
    async fn handle(&self, request: Request<Incoming>) -> Response {
        let asset = |content_type, body: &'static str| respond(StatusCode::OK, content_type, body);
        let script = |body| asset("text/javascript; charset=utf-8", body);

        let mut response = match (request.method(), request.uri().path()) {
            // The static files need no token. The browser must load them before the script can send
            // it, and they contain nothing about the bot.
            (&Method::GET, "/") => asset("text/html; charset=utf-8", include_str!("index.html")),
            (&Method::GET, "/app.js") => script(include_str!("app.js")),
            (&Method::GET, "/data.js") => script(include_str!("data.js")),
            (&Method::GET, "/members.js") => script(include_str!("members.js")),
            (&Method::GET, "/ui.js") => script(include_str!("ui.js")),
            (&Method::GET, "/style.css") => {
                asset("text/css; charset=utf-8", include_str!("style.css"))
            }

            // All requests below need the token.
            _ if !self.is_authenticated(&request) => {
                let message = "Open the link that `interbot web` printed when it last started.";
                json_response(
                    StatusCode::UNAUTHORIZED,
                    &Error::new(ErrorKind::PermissionDenied, message),
                )
            }
            (&Method::GET, "/snapshot") => {
                // The flag tells the page that `perform` will refuse changes.
                let mut snapshot = json!(*self.monitor.snapshot().await);
                snapshot["is_read_only"] = self.is_read_only.into();
                snapshot["command"] = self.command.as_str().into();
                json_response(StatusCode::OK, &snapshot)
            }
            (&Method::POST, "/action") => match self.perform(request).await {
                Ok(outcome) => json_response(StatusCode::OK, &outcome),
                Err(error) => json_response(StatusCode::BAD_REQUEST, &complete_error(error)),
            },
            _ => text(StatusCode::NOT_FOUND, "not found"),
        };

        // The page holds the token, and displays text from other members. These headers let it run
        // only its own scripts, keep it out of other sites' frames, and keep its URL private.
        let headers = response.headers_mut();
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
        headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
        response
    }

    fn is_authenticated(&self, request: &Request<Incoming>) -> bool {
        let header = request.headers().get(AUTHORIZATION);
        let token = header.and_then(|header| header.as_bytes().strip_prefix(b"Bearer "));
        token.is_some_and(|token| token.ct_eq(self.token.as_bytes()).into())
    }
}

impl Site {
    async fn perform(&self, request: Request<Incoming>) -> Result<Outcome> {
        let key = request.headers().get("idempotency-key").cloned();
        let body = Limited::new(request.into_body(), MAX_BODY_LEN)
            .collect()
            .await
            .map_err(invalid)?;
        let action: Action = serde_json::from_slice(&body.to_bytes()).map_err(invalid)?;
        if self.is_read_only && !action.is_read() {
            return Err(Error::new(
                ErrorKind::PermissionDenied,
                "this dashboard is read-only",
            ));
        }
        if let Some(key) = key.filter(|_| !action.is_read()) {
            self.refuse_repetition(key).await?;
        }
        self.monitor.perform(action).await
    }

    /// Fails if a change with this `key` has arrived before. A browser resends a request by itself,
    /// even a POST, if a connection that it has reused ends before the response.
    async fn refuse_repetition(&self, key: HeaderValue) -> Result<()> {
        let mut recent = self.recent_changes.lock().await;
        if recent.contains(&key) {
            return Err(Error::new(ErrorKind::Timeout, "The reply was lost."));
        }
        recent.push_front(key);
        recent.truncate(MAX_RECENT_CHANGES);
        Ok(())
    }
}

fn json_response(status: StatusCode, body: &impl Serialize) -> Response {
    respond(status, "application/json", json!(body).to_string())
}
