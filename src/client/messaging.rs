//! Topics and direct messages.

use core::fmt;
use core::marker::PhantomData;
use core::time::Duration;

use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::decoding::ValueDecoder;
use super::{Bot, MemberRef, Pending, Subscription, millis};
use crate::api::{self, Error, ErrorKind, Event, Json, Message, Post};

impl Bot {
    /// Returns a handle to the topic `name`, of at most 64 bytes. Topics need no declaration.
    ///
    /// To subscribe to all topics with a prefix, end the name with `*`.
    #[must_use]
    pub fn topic<T>(&self, name: &str) -> Topic<T> {
        Topic {
            bot: self.clone(),
            name: name.into(),
            body: PhantomData,
        }
    }

    /// Sends an end-to-end encrypted message to one member, given by id or name. The future
    /// completes with the message's id when the message is durable on this bot.
    ///
    /// The other members keep the message until the recipient acknowledges it or it expires, so the
    /// two bots need not be online at the same time.
    ///
    /// # Errors
    ///
    /// Returns an error if the member is unknown, the message is too large, or this bot cannot
    /// write.
    pub fn send(&self, to: impl Into<MemberRef>, body: &(impl Serialize + ?Sized)) -> SendBuilder {
        let to = to.into().0;
        let request = Json::encode(body).map(|body| api::SendMessage {
            to,
            body,
            ttl_ms: None,
        });
        SendBuilder {
            bot: self.clone(),
            request,
        }
    }

    /// Subscribes to the direct messages for this bot, starting with the unacknowledged ones.
    ///
    /// Delivery is at least once, until [`acknowledge`](Self::acknowledge) is called. A message of
    /// the wrong type is reported as an error, and stays unacknowledged. After 100 of them, that
    /// sender's further messages wait. To receive messages of any type, use [`Json`] as `T`.
    pub fn inbox<T: DeserializeOwned>(&self) -> Subscription<Message<T>> {
        self.stream(api::Inbox {}, |decoder, event| match event {
            Event::Message(message) => Some(decode_message(decoder, message)),
            _ => None,
        })
    }

    /// Confirms that a direct message was processed, so that it is not delivered again.
    pub fn acknowledge<T>(&self, message: &Message<T>) -> Pending<()> {
        self.request(api::Acknowledge {
            message: message.id.clone(),
        })
    }
}

fn decode_message<T: DeserializeOwned>(
    decoder: &ValueDecoder,
    message: Message<Json>,
) -> Result<Message<T>, Error> {
    let Message {
        id,
        from,
        body,
        sent_at,
    } = message;
    let context = |error: Error| error.context(format!("invalid message {id} from {from}"));
    let body = decoder.decode(&body).map_err(context)?;
    Ok(Message {
        id,
        from,
        body,
        sent_at,
    })
}

/// A broadcast channel to the members that are online. Created by [`Bot::topic`].
///
/// Delivery is at most once and FIFO per author. Posts are not stored, and every member can read
/// them.
pub struct Topic<T> {
    bot: Bot,
    name: String,
    body: PhantomData<fn(T) -> T>,
}

impl<T: Serialize> Topic<T> {
    /// Publishes a post to the other members. The future waits while no link keeps up, or
    /// the rate limit of [`api::Publish`] is reached, and completes when the post is queued for
    /// sending.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::TooLarge`] if the post has more than 64,512 bytes of JSON.
    pub fn publish(&self, body: &T) -> impl Future<Output = Result<(), Error>> + Send + use<T> {
        let topic = self.name.clone();
        let sent = Json::encode(body).map(|body| self.bot.request(api::Publish { topic, body }));
        async move { sent?.await }
    }
}

impl<T: DeserializeOwned> Topic<T> {
    /// Subscribes to the other members' posts. Within 30 seconds after the bot has become ready,
    /// the stream begins with the posts since the bot's start: see [`api::Subscribe`].
    ///
    /// An [`ErrorKind::PostGap`] error takes the place of posts that this bot has missed, which may
    /// have had any topic. The stream continues after it.
    pub fn subscribe(&self) -> Subscription<Post<T>> {
        let request = api::Subscribe {
            topic: self.name.clone(),
        };
        self.bot.stream(request, |decoder, event| match event {
            Event::Post(post) => Some(decode_post(decoder, post)),
            Event::PostGap { from, count } => {
                let message = format!("missed {count} posts by {from}");
                Some(Err(Error::new(ErrorKind::PostGap, message)))
            }
            _ => None,
        })
    }
}

fn decode_post<T: DeserializeOwned>(
    decoder: &ValueDecoder,
    post: Post<Json>,
) -> Result<Post<T>, Error> {
    let Post {
        id,
        from,
        topic,
        body,
        sent_at,
    } = post;
    let context = |error: Error| error.context(format!("invalid post on {topic:?} by {from}"));
    let body = decoder.decode(&body).map_err(context)?;
    Ok(Post {
        id,
        from,
        topic,
        body,
        sent_at,
    })
}

impl<T> Clone for Topic<T> {
    fn clone(&self) -> Self {
        self.bot.topic(&self.name)
    }
}

impl<T> fmt::Debug for Topic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Topic").field(&self.name).finish()
    }
}

/// A direct message that is sent when it is awaited. Created by [`Bot::send`].
#[derive(Debug)]
#[must_use = "nothing is sent until this is awaited"]
pub struct SendBuilder {
    bot: Bot,
    request: Result<api::SendMessage, Error>,
}

impl SendBuilder {
    /// Sets how long the message is kept if it is not acknowledged. Defaults to 7 days.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        if let Ok(request) = &mut self.request {
            request.ttl_ms = Some(millis(ttl));
        }
        self
    }
}

impl IntoFuture for SendBuilder {
    type Output = Result<String, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.bot.request(self.request?).await })
    }
}
