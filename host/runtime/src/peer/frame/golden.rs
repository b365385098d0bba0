//! Golden bytes of the frames on command links.

#[path = "../../../../../tests/golden/vectors.rs"]
mod vectors;

use serde_json::{Value, json};

use self::vectors::Vectors;
use crate::peer::frame::*;

fn describe(command: &Command) -> Value {
    let request = &command.request;
    let words: Vec<_> = request.words.iter().map(String::from_utf8_lossy).collect();
    let entrusted = command.entrusted.iter();
    let entrusted = entrusted.map(|one| (one.end.executor, one.end.link, one.id, &*one.reply));
    let quorum = request.consistency;
    json!({
        "work": format!("{:?}", request.work),
        "role": format!("{:?}", request.role),
        "id": [place(command.id), waiting(command.id), is_patient(command.id)],
        "epoch": command.epoch,
        "request": [request.id, request.now_ms, request.hash],
        "target": [request.service, request.command, request.partition.id(), request.range.id()],
        "traced": request.trace.is_some(),
        "quorum": [quorum.n, quorum.r, quorum.w, quorum.pr, quorum.pw, quorum.dw],
        "node_confirms": quorum.node_confirms,
        "timeout_ms": quorum.timeout_ms,
        "words": words,
        "entrusted": entrusted.collect::<Vec<_>>(),
    })
}

#[test]
fn request_frames_match_golden_bytes() {
    Vectors::load("commands.txt").check("request", |bytes| {
        let (frames, mut out) = (take(&mut bytes.into()).unwrap(), Vec::new());
        let value = match frames.requests(Instant::now()).next().unwrap().unwrap() {
            RequestFrame::Services(end, services) => {
                put_services(&mut out, end, &services);
                json!({ "executor": end.executor, "link": end.link, "services": services })
            }
            RequestFrame::Command(one) => {
                put_command(
                    &mut out,
                    one.id,
                    one.epoch,
                    &one.request,
                    (one.witness, &one.entrusted),
                );
                describe(&one)
            }
        };
        (value, out)
    });
}

#[test]
fn response_frames_match_golden_bytes() {
    Vectors::load("commands.txt").check("response", |bytes| {
        let (frames, mut out) = (take(&mut bytes.into()).unwrap(), Vec::new());
        let answer = frames.answers().next().unwrap().unwrap();
        match answer {
            Answer::Reply(id, reply) => put_reply(&mut out, id, reply),
            Answer::Stale(id, epoch) => put_stale(&mut out, id, epoch),
        }
        (json!(format!("{answer:?}")), out)
    });
}
