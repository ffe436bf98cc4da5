//! Sending, receiving and validating attachments.

use serde_json::{Value, json};

use super::hostile::{PEER, open_channel_setup};
use super::net::{ChatNetwork, address, at, events};
use crate::message::to_base64;
use crate::*;

#[test]
fn largest_attachments_arrive_over_two_hops() {
    let file = |n| {
        let media_type = format!("image/{}", "x".repeat(122));
        Attachment::new(
            &"é".repeat(100),
            &media_type,
            vec![n; MAX_ATTACHMENT_BYTES / 4],
        )
    };
    let (files, text) = ([0, 1, 2, 3].map(file), "x".repeat(MAX_TEXT_LEN));
    for transport in [ChatTransport::Udp, ChatTransport::Tcp] {
        for is_closed in [false, true] {
            let mut net = ChatNetwork::line(3, transport, 1, 0);
            for index in [0, 2] {
                net.with_node(index, |node, now| node.join(now, "tea", is_closed))
                    .unwrap();
            }
            net.run_and_admit(10_000);
            net.with_node(0, |node, now| node.send_message(now, "tea", &text, &files))
                .unwrap();
            net.run(2_000);

            let last = net.events[2].last();
            assert!(
                matches!(last, Some(PtpchatEvent::Message { attachments, .. }) if *attachments == files),
                "{transport:?} {is_closed} {last:?}"
            );
            let has_type = |bytes: &[u8]| bytes.windows(7).any(|window| window == b"image/x");
            assert_eq!(
                net.sent.iter().any(|(_, bytes)| has_type(bytes)),
                !is_closed
            );
        }
    }
}

#[test]
fn attachments_over_the_limits_are_not_sent() {
    let (mut node, _) = open_channel_setup();
    let file = |len| Attachment::new("a", "text/plain", vec![0; len]);
    for files in [
        vec![file(MAX_ATTACHMENT_BYTES), file(1)],
        vec![file(1); MAX_ATTACHMENTS + 1],
    ] {
        assert_eq!(
            node.send_message(at(0), "tea", "", &files),
            Err(ChatError::AttachmentsTooLarge)
        );
    }
}

#[test]
fn invalid_attachments_are_rejected() {
    let (mut node, write) = open_channel_setup();
    node.handle_datagram(at(0), address(1), &write("JOIN", PEER, 1, Value::Null));
    events(&mut node);
    let file = |len| json!({"attachment": to_base64(&vec![0; len]), "attachment_type": "a/b"});
    let invalid = MessageError::InvalidField("attachment");
    let cases = [
        (json!([{"attachment": "not Base64!"}]), &invalid),
        (json!(["text"]), &invalid),
        (json!("text"), &invalid),
        (json!(vec![file(1); 5]), &invalid),
        (json!([file(MAX_ATTACHMENT_BYTES + 1)]), &invalid),
        (json!([file(48_000)]), &MessageError::Malformed),
        // With `\u` escapes, this would exceed a TCP frame when it is forwarded.
        (
            json!([{"attachment": "", "x": "é".repeat(25_000)}]),
            &MessageError::Malformed,
        ),
    ];
    for (id, (list, error)) in (2..).zip(cases) {
        let message = write(
            "MESSAGE",
            PEER,
            id,
            json!({"message": "hi", "attachment": list}),
        );
        node.handle_datagram(at(0), address(1), &message);
        assert_eq!(
            events(&mut node),
            [PtpchatEvent::MessageRejected(address(1), error.clone())]
        );
    }
}

#[test]
fn attachment_name_is_safe_to_create() {
    for (name, safe) in [
        ("photo-1.png", "photo-1.png"),
        ("../../.ssh/authorized_keys", "authorized_keys"),
        ("C:\\Windows\\system.ini", "system.ini"),
        (".bashrc", "bashrc"),
        ("-rf $(x)", "rf___x_"),
        ("a\u{1b}[2J\u{202e}gnp.exe", "a__2J_gnp.exe"),
        ("COM1.txt", "_COM1.txt"),
        ("..", "attachment"),
        ("", "attachment"),
    ] {
        assert_eq!(Attachment::new(name, "", Vec::new()).name(), safe);
    }
    for (claimed, media_type) in [
        ("text/plain; charset=utf-8", "text/plain"),
        ("text/\u{1b}[2J", "application/octet-stream"),
    ] {
        assert_eq!(
            Attachment::new("", claimed, Vec::new()).media_type(),
            media_type
        );
    }
}
