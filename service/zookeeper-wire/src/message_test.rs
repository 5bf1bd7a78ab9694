//! Seeded properties of the codec. The soak runs them with more cases, and a new seed.

use bytes::Bytes;
use holdfast_types::Random;

use crate::{Acl, Code, ConnectRequest, Field, Identity, Op, Request, Response, Stat};

fn cases(check: impl Fn(&mut Random, Op)) {
    let mut random = Random::new(std::env::var("HOLDFAST_SEED").map_or(1, |seed| seed.parse().unwrap()));
    for _ in 0..std::env::var_os("HOLDFAST_SOAK").map_or(100, |_| 20_000) {
        (-11..=107).filter_map(Op::from_repr).for_each(|op| check(&mut random, op));
    }
}

fn list<T>(random: &mut Random, item: impl Fn(&mut Random) -> T) -> Vec<T> {
    (0..random.below(3)).map(|_| item(random)).collect()
}

fn text(random: &mut Random) -> String {
    list(random, |random| ["/", "a", "é", "\0"][random.index(4)]).concat()
}

fn messages(random: &mut Random, op: Op) -> (Request, Response) {
    let number = random.u32_below(u32::MAX).cast_signed();
    let path = text(random);
    let data = random.percent(70).then(|| text(random).into());
    let names = list(random, text);
    let acl = list(random, |random| Acl {
        permissions: number,
        identity: Identity::new(&text(random), &text(random)),
    });
    let part = |random: &mut Random| {
        let op = [Op::Create2, Op::Delete, Op::SetData, Op::GetChildren, Op::Error][random.index(5)];
        messages(random, op)
    };
    let (requests, parts) = if matches!(op, Op::Multi | Op::MultiRead) {
        list(random, part).into_iter().unzip()
    } else {
        Default::default()
    };
    let stat = Stat { pzxid: random.next_u64().cast_signed(), version: number, ..Stat::default() };
    let response = Response { path, data, acl, names, stat, parts, ..Response::of(op) };
    let Response { path, data, acl, names, .. } = response.clone();
    (
        Request {
            data,
            acl,
            mode: number,
            child_watches: names,
            parts: requests,
            ..Request::watching(op, path)
        },
        response,
    )
}

/// Returns the bodies of two messages.
fn bodies((request, response): &(Request, Response)) -> [Vec<u8>; 2] {
    let [mut first, mut second] = Default::default();
    request.encode(1, &mut first);
    Response { error: Code::OK, ..response.clone() }.encode(1, 2, &mut second);
    [first.split_off(12), second.split_off(20)]
}

fn decode(op: Op, [request, response]: [Vec<u8>; 2]) -> (Result<Request, Code>, Result<Response, Code>) {
    (Request::take_body(op, &mut request.into()), Response::take_body(op, &mut response.into()))
}

#[test]
fn messages_survive_a_round_trip_and_no_shorter_one_decodes() {
    cases(|random, op| {
        let whole = bodies(&messages(random, op));
        let (request, response) = decode(op, whole.clone());
        assert_eq!(bodies(&(request.unwrap(), response.unwrap())), whole);
        let (request, response) =
            decode(op, whole.clone().map(|body| body[..random.index(body.len().max(1))].to_vec()));
        assert_eq!([request.is_ok(), response.is_ok()], whole.map(|body| body.is_empty()), "{op:?}");
    });
}

#[test]
fn damaged_messages_are_rejected_or_decode_to_a_stable_value() {
    cases(|random, op| {
        let mut damaged = bodies(&messages(random, op));
        for body in &mut damaged {
            let at = random.index(body.len() + 1);
            let number = [-1, -2, 0, 14, i32::MAX, random.u32_below(40).cast_signed()][random.index(6)];
            body.splice(at..body.len().min(at + random.index(6)), number.to_be_bytes());
        }
        drop(ConnectRequest::take(&mut Bytes::from(damaged[0].clone())));
        if let (Ok(request), _) = decode(op, damaged) {
            assert_eq!(decode(op, bodies(&(request.clone(), Response::of(op)))).0, Ok(request));
        }
    });
}

#[test]
fn a_multi_cannot_be_nested_or_endless() {
    let error = |parts| decode(Op::Multi, bodies(&(Request::multi(parts), Response::default()))).0.err();
    assert_eq!(error(vec![Request::multi([])]), Some(Code::MALFORMED));
    assert_eq!(error(vec![Request::new(Op::Check, ""); 10_000]), None);
    assert_eq!(error(vec![Request::new(Op::Check, ""); 10_001]), Some(Code::BAD_ARGUMENTS));
}
