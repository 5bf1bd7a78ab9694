//! The HTTP server: connections with bounds on what a slow or silent client may cost.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::response::Response;
use hyper::body::Incoming;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tower::{Service, ServiceExt as _};

use crate::connection::{self, Patience, Turns};
use crate::connections::{Connections, Spare};

/// How long a connection may be silent between two requests. Common clients keep an unused one for at most 90 s: who keeps
/// it longer than the server meets a reset now and then, when it asks just as the server lets go.
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// The same while new clients find no place: whoever says nothing for this long, and up to twice as long, makes room.
const SILENCE_MAX_CROWDED: Duration = Duration::from_secs(1);
/// How long a client may take to send the head of a request once it has begun.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a client may take no byte of its answer. A client that is gone while it waits for a lock is noticed as soon.
const CLIENT_STALL: Duration = Duration::from_secs(10);
/// How long the server pauses when it cannot accept, for example without file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long requests in flight may take after the server was told to stop.
const STOP_PATIENCE: Duration = Duration::from_secs(5);

/// What answers the requests of a port.
pub(crate) trait Served:
    Service<http::Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
    + Clone
    + Send
    + 'static
{
}

impl<S> Served for S where
    S: Service<http::Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static
{
}

/// Serves requests until `stop` fires, then lets the requests in flight end.
pub(crate) async fn serve(
    listener: TcpListener,
    service: impl Served,
    seats: Arc<Connections>,
    stop: CancellationToken,
) {
    let patience = Patience { silence: SILENCE_MAX, head: HEAD_TIMEOUT };
    let mut connections = JoinSet::new();
    let mut guests = Guests::default();
    loop {
        let accepted = tokio::select! {
            // At the limit, new connections wait in the backlog: overflow connections end within moments.
            accepted = listener.accept(), if !seats.is_full() => accepted,
            () = stop.cancelled() => break,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
        };
        match accepted {
            Ok((stream, _)) => {
                let seat = seats.admit();
                if seat.as_ref().is_none_or(|seat| seat.is_spare) {
                    guests.reclaim_space(Instant::now());
                }
                let Some(seat) = seat else { continue };
                // A socket that cannot be prepared is dead; its connection notices that.
                let _ = holdfast_runtime::socket::prepare(&stream, CLIENT_STALL);
                let is_spare = seat.is_spare;
                let patience = if is_spare { Patience::OVERFLOW } else { patience };
                let service = service.clone().map_request(move |mut request: http::Request<Incoming>| {
                    if is_spare {
                        request.extensions_mut().insert(Spare);
                    }
                    request
                });
                let (turns, leave) = (Turns::default(), stop.child_token());
                guests.add(turns.clone(), leave.clone());
                let serving = connection::serve(stream, service, patience, turns, leave);
                connections.spawn(async move {
                    serving.await;
                    drop(seat);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(STOP_PATIENCE, all_ended).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            "shutdown timeout reached; closing connections with requests in flight"
        );
    }
}

/// The clients that have a place, to find those that do not use it.
#[derive(Default)]
struct Guests {
    all: Vec<Guest>,
    /// Those that have left are forgotten when there are so many.
    tidy_at: usize,
    looked: Option<Instant>,
}

struct Guest {
    turns: Turns,
    /// Its turn at the last look, if it was silent then.
    seen: Option<u64>,
    /// Closes its connection, after the answer that is under way.
    leave: CancellationToken,
}

impl Guests {
    fn add(&mut self, turns: Turns, leave: CancellationToken) {
        if self.tidy_at <= self.all.len() {
            self.all.retain(|guest| !guest.turns.are_over());
            self.tidy_at = 2 * self.all.len().max(32);
        }
        self.all.push(Guest { turns, seen: None, leave });
    }

    /// Closes the connections of those who have said nothing since the last look.
    fn reclaim_space(&mut self, now: Instant) {
        if self.looked.is_some_and(|looked| now < looked + SILENCE_MAX_CROWDED) {
            return;
        }
        self.looked = Some(now);
        self.all.retain_mut(|guest| {
            let before = std::mem::replace(&mut guest.seen, guest.turns.between_exchanges());
            let is_silent = before.is_some() && before == guest.seen;
            if is_silent {
                guest.leave.cancel();
            }
            !is_silent
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio_util::sync::CancellationToken;

    use super::{Guests, SILENCE_MAX_CROWDED};
    use crate::connection::Turns;

    #[test]
    fn whoever_says_nothing_between_two_looks_makes_room() {
        let mut guests = Guests::default();
        let clients = [(); 3].map(|()| (Turns::default(), CancellationToken::new()));
        for (turns, leave) in &clients {
            guests.add(turns.clone(), leave.clone());
        }
        let [_, (asks, _), (waits, _)] = &clients;
        let begun = Instant::now();
        guests.reclaim_space(begun);
        drop(asks.begin_exchange());
        let waiting = waits.begin_exchange();
        let left = || clients.each_ref().map(|(_, leave)| leave.is_cancelled());
        guests.reclaim_space(begun + SILENCE_MAX_CROWDED / 2);
        assert_eq!(left(), [false; 3], "too soon to tell");
        guests.reclaim_space(begun + SILENCE_MAX_CROWDED);
        assert_eq!(left(), [true, false, false]);
        drop(waiting);
    }

    #[test]
    fn those_who_have_left_are_forgotten() {
        let mut guests = Guests::default();
        for _ in 0..1_000 {
            guests.add(Turns::default(), CancellationToken::new());
        }
        assert!(guests.all.len() <= 64, "{} are remembered", guests.all.len());
    }
}
