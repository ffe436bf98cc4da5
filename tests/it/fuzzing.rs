//! Tests of the fuzz harnesses, with pseudo-random bytes in place of a fuzzer.

use std::collections::BTreeSet;

use arbitrary::{Arbitrary, Unstructured};
use interbot::api::{Method, MethodVisitor, Request};
use interbot::prelude::*;
use interbot::sim::{Deliveries, HostileHost, HostileMember, SimFailure};
use serde::{Deserialize, Serialize};

/// Returns `count` values that are derived from reproducible random bytes.
fn generate<T: for<'a> Arbitrary<'a>>(count: u32) -> impl Iterator<Item = T> {
    (0..count).map(|seed| {
        let mut bytes = vec![0; 4096];
        blake3::Hasher::new()
            .update(&seed.to_be_bytes())
            .finalize_xof()
            .fill(&mut bytes);
        // An odd byte continues a list, and a small one at the end makes a string short.
        for byte in &mut bytes[..3072] {
            *byte |= u8::from(*byte > 16);
        }
        for byte in &mut bytes[3072..] {
            *byte %= 4;
        }
        Unstructured::new(&bytes)
            .arbitrary()
            .expect("any bytes yield a value")
    })
}

/// Returns the first failure of `application` against generated members.
fn attack<F>(application: impl Fn(Bot) -> F) -> SimFailure
where
    F: Future<Output = Result<(), Error>> + 'static,
{
    generate::<HostileMember>(300)
        .find_map(|member| member.try_run_against(&application).err())
        .expect("the planted bug is found")
}

#[test]
fn hostile_member_reaches_command_handler() {
    const DIVIDE: Command<u64, u64> = Command::new("divide-by");
    let failure = attack(|bot| bot.register(DIVIDE, async |_, divisor| Ok(100 / (divisor / 8))));
    assert!(failure.cause.contains("fuzzing.rs:"), "{failure}");
    assert!(failure.cause.ends_with("divide by zero"), "{failure}");
}

#[test]
fn hostile_member_ends_application_that_trusts_value_types() {
    let watch = attack(async |bot| {
        let mut changes = bot.per_author::<u8>("weather").watch("city/");
        while changes.next().await.transpose()?.is_some() {}
        Ok(())
    });
    assert!(watch.cause.contains("invalid value of \"city/"), "{watch}");
    let topic = attack(async |bot| {
        let mut posts = bot.topic::<u8>("news.*").subscribe();
        while posts.next().await.is_some_and(|post| match post {
            Err(error) => error.kind != ErrorKind::InvalidValue || panic!("{error}"),
            Ok(_) => true,
        }) {}
        Ok(())
    });
    assert!(topic.cause.contains("invalid post on \"news."), "{topic}");
    let inbox = attack(async |bot| {
        let mut messages = bot.inbox::<u8>();
        while messages.next().await.transpose()?.is_some() {}
        Ok(())
    });
    assert!(inbox.cause.contains("invalid message"), "{inbox}");
}

#[derive(Arbitrary, Deserialize, Serialize)]
struct Quote {
    text: String,
    votes: u32,
}

fn sample() -> Quote {
    Quote {
        text: "milk first, says the other one".into(),
        votes: 3,
    }
}

/// Has a planted bug: it can cut a text inside a character.
fn shorten(quote: &Quote) -> String {
    quote.text[..quote.text.len().min(10)].into()
}

/// Passes every quote that reaches `bot` in the way `route` to `handle`.
async fn receive(bot: Bot, route: &str, handle: fn(&Quote) -> String) -> Result<(), Error> {
    match route {
        "map" => {
            let mut changes = bot.map::<Quote>("quotes").watch("");
            while let Some(change) = changes.next().await {
                if let Some(entry) = change.ok().and_then(|change| change.entry) {
                    handle(&entry.value);
                }
            }
            Ok(())
        }
        "log" => loop {
            for record in bot
                .log("quotes")
                .scope("#tea")
                .scan()
                .collect_valid()
                .await?
            {
                handle(&record.value);
            }
            bot.sleep(std::time::Duration::from_secs(2)).await?;
        },
        _ => {
            let command = Command::new("shorten");
            bot.register(command, move |_, quote| async move { Ok(handle(&quote)) })
                .await
        }
    }
}

#[test]
fn type_or_sample_finds_planted_panic_in_handler_of_struct() {
    let shapes: [fn(HostileMember) -> HostileMember; 2] =
        [HostileMember::with_type::<Quote>, |member| {
            member.with_sample(&sample())
        }];
    for route in ["map", "log", "command"] {
        for shape in shapes {
            let failure = (0..300)
                .map(|seed| shape(HostileMember::from_seed(seed)))
                .find_map(|member| {
                    member
                        .try_run_against(|bot| receive(bot, route, shorten))
                        .err()
                })
                .unwrap_or_else(|| panic!("the bug is not found through the {route}"));
            assert!(failure.cause.contains("not a char boundary"), "{failure}");
        }
    }
}

#[test]
fn report_shows_whether_values_have_reached_handler_of_struct() {
    let application = async |bot: Bot| {
        // The application's own value is no delivery.
        let own = Quote {
            votes: 77,
            ..sample()
        };
        bot.map("quotes").put("own", &own).await?;
        bot.map::<Quote>("quotes").get("own").await?;
        receive(bot, "map", |quote| quote.text.clone()).await
    };
    let members = || (0..8).map(HostileMember::from_seed);
    let blind: Deliveries = members()
        .map(|member| member.run_against(application))
        .sum();
    assert!(blind.to_string().contains("Quote: 0 accepted"), "{blind}");
    assert!(std::panic::catch_unwind(|| blind.assert_reached()).is_err());
    assert!(std::panic::catch_unwind(|| Deliveries::default().assert_reached()).is_err());

    let informed: Deliveries = members()
        .map(|member| member.with_type::<Quote>().run_against(application))
        .sum();
    println!("{blind}\n{informed}");
    informed.assert_reached();
    assert!(informed.accepted::<Quote>() >= 8, "{informed}");
}

#[test]
fn arbitrary_requests_include_every_method() {
    struct Names(BTreeSet<&'static str>);
    impl MethodVisitor for Names {
        fn visit<M: Method>(&mut self) {
            self.0.insert(M::NAME);
        }
    }
    let mut all = Names(BTreeSet::new());
    Request::visit_methods(&mut all);
    let generated = generate::<Request>(2_000).map(|request| request.name());
    assert_eq!(generated.collect::<BTreeSet<_>>(), all.0);
}

#[test]
fn node_survives_arbitrary_inputs_and_requests() -> Result<(), SimFailure> {
    generate::<HostileHost>(100).try_for_each(|host| host.run())
}
