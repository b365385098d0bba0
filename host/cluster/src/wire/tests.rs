use proptest::prelude::*;

use super::*;

fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

fn a_hello() -> Hello {
    Hello {
        protocol: PROTOCOL,
        cluster: Some(ClusterId([7; 16])),
        node: name("a@10.0.0.1:7100"),
        purpose: Purpose::Bulk,
        to: Some(name("b")),
    }
}

/// Reads one frame from a byte slice.
fn frame_of(mut bytes: &[u8], bytes_max: usize) -> Result<Option<Vec<u8>>, WireError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let mut frame = Vec::new();
    let read = runtime.block_on(read_frame(&mut bytes, bytes_max, &mut frame))?;
    assert!(
        frame.capacity() <= (2 * bytes.len()).max(64 * 1024),
        "memory was allocated for bytes that never arrived"
    );
    Ok(read.then_some(frame))
}

fn any_message() -> impl Strategy<Value = (u8, u64, Vec<u8>)> {
    (
        0..6_u8,
        any::<u64>(),
        proptest::collection::vec(any::<u8>(), 0..2000),
    )
}

fn built(kind: u8, id: u64, body: &[u8]) -> Message<'_> {
    match kind {
        0 => Message::Request { id, body },
        1 => Message::Reply { id, body },
        2 => Message::Busy { id },
        3 => Message::Tell { body },
        4 => Message::Ping,
        _ => Message::Pong,
    }
}

proptest! {
    #[test]
    fn every_control_message_round_trips_through_the_wire_format((kind, id, body) in any_message()) {
        let sent = built(kind, id, &body);
        let mut bytes = Vec::new();
        put_message(&sent, &mut bytes).unwrap();
        let frame = frame_of(&bytes, CONTROL_BYTES_MAX).unwrap().unwrap();
        prop_assert_eq!(message(&frame).unwrap(), sent);
    }

    #[test]
    fn truncated_message_or_message_with_trailing_bytes_is_rejected((kind, id, body) in any_message(), cut in any::<prop::sample::Index>()) {
        let mut bytes = Vec::new();
        put_message(&built(kind, id, &body), &mut bytes).unwrap();
        let frame = bytes.split_off(4);
        prop_assert!(message(&frame[..cut.index(frame.len())]).is_err());
        prop_assert!(message(&[&frame[..], &[0]].concat()).is_err());
    }

    #[test]
    fn wire_decoder_never_panics_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = message(&bytes);
        let _ = hello(&bytes);
        let _ = answer(&bytes);
        let _ = protocol_of(&bytes);
        let _ = foca::Codec::decode_header(&mut PacketCodec, &bytes[..]);
        let _ = foca::Codec::decode_member(&mut PacketCodec, &bytes[..]);
        let _ = frame_of(&bytes, CONTROL_BYTES_MAX);
    }

    #[test]
    fn decoding_a_corrupted_handshake_message_never_panics(at in 0..40_usize, byte in any::<u8>()) {
        let mut bytes = Vec::new();
        put_hello(&a_hello(), &mut bytes).unwrap();
        let mut frame = bytes.split_off(4);
        let at = at % frame.len();
        frame[at] = byte;
        let _ = hello(&frame);
    }
}

#[test]
fn handshake_message_round_trips_through_the_wire_format() {
    for sent in [
        a_hello(),
        Hello {
            cluster: None,
            to: None,
            ..a_hello()
        },
    ] {
        let mut bytes = Vec::new();
        put_hello(&sent, &mut bytes).unwrap();
        let frame = frame_of(&bytes, HELLO_BYTES_MAX).unwrap().unwrap();
        assert_eq!(hello(&frame), Ok(sent));
        assert_eq!(protocol_of(&frame), Ok(PROTOCOL));
    }
}

#[test]
fn maximum_length_node_names_fit_into_a_handshake_frame() {
    let long = name(&"n".repeat(NodeName::CHARS_MAX));
    let sent = Hello {
        node: long.clone(),
        to: Some(long),
        ..a_hello()
    };
    let mut bytes = Vec::new();
    put_hello(&sent, &mut bytes).unwrap();
    assert_eq!(hello(&bytes[4..]), Ok(sent));
}

#[test]
fn wire_decoder_rejects_unknown_variants_and_invalid_node_names() {
    assert!(matches!(message(&[6]), Err(WireError::Malformed { .. })));
    assert!(matches!(message(&[250]), Err(WireError::Malformed { .. })));
    let mut bytes = Vec::new();
    put_hello(&a_hello(), &mut bytes).unwrap();
    let mut frame = bytes.split_off(4);
    let at = frame.iter().position(|&byte| byte == b'a').unwrap();
    frame[at] = b'/';
    assert!(
        hello(&frame)
            .unwrap_err()
            .to_string()
            .contains("visible ASCII")
    );
}

#[test]
fn oversized_body_length_is_rejected_without_allocating() {
    // The bytes are a variant tag and a body length of 4 GiB - 1 in bincode's encoding. No body
    // follows.
    assert!(message(&[3, 252, 255, 255, 255, 255]).is_err());
    assert!(answer(&[1, 252, 255, 255, 255, 127]).is_err());
}

#[test]
fn errors_for_oversized_and_truncated_frames_report_the_frame_lengths() {
    assert_eq!(
        frame_of(b"GET / HTTP/1.1\r\n", 1000),
        Err(WireError::FrameTooLong {
            found: 0x2054_4547,
            max: 1000
        })
    );
    assert_eq!(
        frame_of(&[9, 0], 1000),
        Err(WireError::FrameCut {
            found: 2,
            expected: 4
        })
    );
    assert_eq!(
        frame_of(&[9, 0, 0, 0, 1, 2], 1000),
        Err(WireError::FrameCut {
            found: 2,
            expected: 9
        })
    );
    assert_eq!(frame_of(&[], 1000), Ok(None));
}

#[test]
fn encoding_an_oversized_message_leaves_the_output_buffer_unchanged() {
    let body = vec![0; CONTROL_BYTES_MAX];
    let mut bytes = vec![1, 2, 3];
    assert!(matches!(
        put_message(&Message::Tell { body: &body }, &mut bytes),
        Err(WireError::MessageTooLong { .. })
    ));
    assert_eq!(bytes, [1, 2, 3]);
    put_message(
        &Message::Request {
            id: u64::MAX,
            body: &body[..BODY_BYTES_MAX],
        },
        &mut bytes,
    )
    .unwrap();
}
