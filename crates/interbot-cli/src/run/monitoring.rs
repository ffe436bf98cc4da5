//! The HTTP endpoints for monitoring systems. They need no authentication, and reveal no names,
//! ids, addresses or data.
//!
//! | path | status 200 | otherwise |
//! | --- | --- | --- |
//! | `/metrics` | the metrics in Prometheus' text format | 503 |
//! | `/healthz` | the bot responds to requests | 503; restart it |
//! | `/readyz` | the bot is a member and has its neighbours' data | 503 |

use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use interbot::client::Bot;

use crate::error::Result;
use crate::http::{Handler, Response, respond, text};

/// How long the bot may take to respond before it counts as unhealthy.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Monitoring(pub(super) Bot);

impl Handler for Monitoring {
    async fn handle(&self, request: Request<Incoming>) -> Response {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return text(StatusCode::METHOD_NOT_ALLOWED, "use GET");
        }
        match tokio::time::timeout(RESPONSE_TIMEOUT, self.get(request.uri().path())).await {
            Ok(Ok(response)) => response,
            Ok(Err(_)) => text(StatusCode::SERVICE_UNAVAILABLE, "the bot has stopped"),
            Err(_) => text(StatusCode::SERVICE_UNAVAILABLE, "the bot does not respond"),
        }
    }
}

impl Monitoring {
    async fn get(&self, path: &str) -> Result<Response> {
        Ok(match path {
            "/metrics" => {
                let metrics = self.0.metrics().await?.to_prometheus();
                respond(
                    StatusCode::OK,
                    "text/plain; version=0.0.4; charset=utf-8",
                    metrics,
                )
            }
            "/healthz" => self.0.status().await.map(|_| text(StatusCode::OK, "ok"))?,
            "/readyz" => match self.0.status().await? {
                status if status.is_ready => text(StatusCode::OK, "ready"),
                status if status.is_member => {
                    text(StatusCode::SERVICE_UNAVAILABLE, "not synchronised")
                }
                _ => text(StatusCode::SERVICE_UNAVAILABLE, "not a member"),
            },
            _ => text(StatusCode::NOT_FOUND, "try /metrics, /healthz or /readyz"),
        })
    }
}
