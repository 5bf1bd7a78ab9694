"""Leases and keepalives, against a scripted server."""

import asyncio
import gc
import itertools

import pytest
from fake import DROP, FREEZE, problem, script
from nodes import TIMEOUT, eventually

import holdfast
from holdfast import _clock
from holdfast._lease import Hold, Lease

GRANT = ("default", "lock", "a", "claim", 7)


@pytest.fixture
def at(monkeypatch):
    def set_time(seconds):
        monkeypatch.setattr(_clock, "now", lambda: seconds)

    set_time(0)
    return set_time


def test_a_lease_counts_from_the_send_time_less_its_margins(at):
    lease = Lease(10, sent_at=0)
    assert lease.state() == (pytest.approx(9.89), None)
    at(5)
    lease.renew(2, set())
    lease.renew(1, set())
    assert lease.state() == (pytest.approx(6.89), None)


def test_a_late_renewal_does_not_revive_a_lease(at):
    lease = Lease(10, sent_at=0)
    at(9.9)
    lease.renew(9, set())
    lease.end("released")
    assert lease.state() == (0, "deadline")


def test_only_a_keepalive_sent_after_the_grant_can_revoke_it(at):
    lease, hold = Lease(10, sent_at=0), Hold()
    hold.grants, hold.known_at = frozenset([GRANT]), 2
    hold.attach(lease)
    lease.renew(1, set())
    lease.renew(3, {GRANT})
    assert hold.state()[1] is None
    lease.renew(4, set())
    lease.renew(5, {GRANT})
    assert hold.state() == (0, "revoked")
    assert lease.state()[1] is None


class Granting:
    """Grants any claim. `keepalive` gets the entry that a healthy keepalive would list."""

    def __init__(self, keepalive, status=201):
        self.keepalive, self.status = keepalive, status

    def __call__(self, request):
        if request.method == "PUT":
            claim = request.path.rpartition("/")[2]
            self.entry = {"namespace": "default", "lock": "a", "claim": claim, "state": "held", "fencing_token": 7}
            return self.status, self.entry | {"session": "s"}
        return self.keepalive(self.entry) if request.method == "POST" else (204, b"")


def listing(*claims):
    return 200, {"ttl_ms": 60_000, "claims": claims}


@pytest.mark.parametrize(
    ("keepalive", "reason"),
    [
        (lambda _: listing(), "revoked"),
        (lambda _: (200, {"ttl_ms": 60_000}), "revoked"),
        (lambda entry: listing(entry | {"fencing_token": 8}), "revoked"),
        (lambda entry: listing(entry | {"claim": "other"}), "revoked"),
        (lambda entry: listing(entry | {"namespace": "other"}), "revoked"),
        (lambda entry: listing(entry | {"state": "suspended"}), "revoked"),
        (lambda _: problem(410, "session-expired"), "session-ended"),
    ],
)
def test_a_keepalive_without_the_claim_loses_the_lock(fake, connect, clock, keepalive, reason):
    lock = connect(fake(Granting(keepalive)).url).lock("a", ttl=60).acquire()
    assert lock.held
    clock.skipped = 21
    assert lock.lost.wait(TIMEOUT)
    assert (lock.held, lock.reason) == (False, reason)


def test_a_suspend_longer_than_the_ttl_loses_the_lock_at_once(fake, connect, clock):
    lock = connect(fake(Granting(listing)).url).lock("a", ttl=60).acquire()
    clock.skipped = 60
    assert (lock.held, lock.reason) == (False, "deadline")
    assert lock.lost.wait(TIMEOUT)


def test_the_loss_event_reads_the_lease_while_the_event_loop_is_blocked(fake, clock):
    async def hold():
        async with holdfast.AsyncClient(fake(Granting(listing)).url) as client:
            lock = await client.lock("a", ttl=60).acquire()
            assert not lock.lost.is_set()
            clock.skipped = 60
            assert lock.lost.is_set()

    asyncio.run(hold())


def test_a_lock_without_references_is_still_renewed(fake, clock):
    server = fake(Granting(listing))
    lost = holdfast.Client(server.url).lock("a", ttl=60).acquire().lost
    gc.collect()
    clock.skipped = 21
    eventually(lambda: len(server.requests) > 1 or lost.is_set())
    assert not lost.is_set()
    clock.skipped = 100
    assert lost.wait(0)


@pytest.mark.parametrize("response", [FREEZE, (200, {"status": "ok"}), problem(403, "forbidden")])
def test_a_failed_keepalive_renews_nothing(fake, connect, clock, response):
    server = fake(Granting(lambda _: response))
    lock = connect(server.url).lock("a", ttl=60).acquire()
    clock.skipped = 21
    eventually(lambda: len(server.requests) > 1)
    assert lock.held
    clock.skipped = 60
    assert lock.lost.wait(TIMEOUT)
    assert lock.reason == "deadline"


def test_a_slow_response_does_not_lengthen_the_lease(fake, connect, clock):
    def slow(entry):
        clock.skipped = 10
        return listing(entry)

    lock = connect(fake(Granting(slow, status=200)).url).lock("a", ttl=60).acquire()
    assert 0 < lock.remaining < 50


@pytest.mark.parametrize("first", [FREEZE, DROP, problem(401, "unauthenticated")])
def test_a_keepalive_gets_past_a_bad_node(fake, connect, clock, first):
    count = itertools.count()
    server = fake(Granting(lambda entry: listing(entry, {"future": "kind"}) if next(count) else first))
    lock = connect(server.url, attempt_timeout=600).lock("a", ttl=9).acquire()
    clock.skipped = 3
    eventually(lambda: lock.remaining > 6 or lock.reason)
    assert (lock.held, len(server.requests)) == (True, 3)


def test_an_old_grant_is_checked_before_it_counts(fake, connect):
    with pytest.raises(holdfast.LockLostError, match="revoked"):
        connect(fake(Granting(lambda _: listing(), status=200)).url).lock("a", wait=0).acquire()


@pytest.mark.parametrize(
    ("responses", "methods"),
    [
        ([problem(409, "lock-held", retryable=True)], ["PUT"]),
        ([DROP, problem(409, "lock-held", retryable=True), (204, b"")], ["PUT", "PUT", "DELETE"]),
        ([(201, {"state": "suspended"}), (204, b"")], ["PUT", "DELETE"]),
    ],
)
def test_a_failed_acquire_deletes_a_claim_that_may_exist(fake, connect, responses, methods):
    server = fake(script(*responses))
    with pytest.raises(holdfast.HoldfastError):
        connect(server.url).lock("a", wait=0).acquire()
    assert [request.method for request in server.requests] == methods
    assert len({request.path for request in server.requests}) == 1
