package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.DeadlockException;
import dev.holdfast.HeldLock;
import dev.holdfast.Holdfast;
import dev.holdfast.Leader;
import dev.holdfast.Leadership;
import dev.holdfast.LockHandle;
import dev.holdfast.LockLostException;
import dev.holdfast.LockMode;
import dev.holdfast.LockOptions;
import dev.holdfast.LockUnavailableException;
import dev.holdfast.LossReason;
import dev.holdfast.Session;
import dev.holdfast.SessionOptions;
import dev.holdfast.StaleTokenException;
import dev.holdfast.WriteOptions;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The API for locks. The scenarios of the client contract cover their rules, through the driver. */
@ExtendWith(HoldfastExtension.class)
class LocksTest {
    private static final LockOptions SHORT = LockOptions.defaults().ttl(Duration.ofSeconds(3));

    private final HoldfastServer server;
    private final Holdfast holdfast;
    private final Cli cli;

    LocksTest(HoldfastServer server) {
        this.server = server;
        holdfast = server.client();
        cli = new Cli(server);
    }

    @Test
    void aThousandInterruptedAcquiresLeaveNoClaimAndNoRenewal() throws Exception {
        LockOptions options = LockOptions.defaults().ttl(Duration.ofHours(1));
        Random random = new Random(1);
        try (Relay relay = new Relay(server);
                Holdfast client = relay.connect(server)) {
            int interrupted = 0;
            for (int round = 0; round < 1_000; round++) {
                FutureTask<Long> task =
                        new FutureTask<>(() -> client.callWithLock("interrupted", options, HeldLock::token));
                Thread thread = new Thread(task);
                thread.start();
                LockSupport.parkNanos(random.nextInt(4_000_000));
                thread.interrupt();
                try {
                    Eventually.get(task);
                } catch (ExecutionException e) {
                    assertInstanceOf(InterruptedException.class, e.getCause());
                    interrupted++;
                }
            }
            assertTrue(interrupted >= 100, interrupted + " were interrupted");
            Eventually.await("all claims end", () -> cli.holders("interrupted") + cli.waiters("interrupted") == 0);

            // A renewal of this session would name any other that the client still has.
            try (LockHandle probe = client.lock("probe", SHORT)) {
                int before = relay.requests();
                Eventually.await("two renewals", () -> relay.requests() >= before + 2);
                assertTrue(probe.isHeld());
                assertEquals(0, relay.sharedKeepalives());
            }
        }
    }

    @Test
    void theReleaseOfALostLockNamesTheReasonHidesNoExceptionAndLeavesTheNextHolderAlone() throws Exception {
        AtomicReference<LockHandle> next = new AtomicReference<>();
        IOException thrown = assertThrows(
                IOException.class,
                () -> holdfast.withLock("lost", SHORT, lock -> {
                    CompletableFuture<LossReason> loss = new CompletableFuture<>();
                    lock.onLost(loss::complete);
                    server.revoke("lost");
                    assertEquals(LossReason.SESSION_ENDED, loss.join());
                    assertFalse(Thread.currentThread().isInterrupted());
                    assertThrows(
                            StaleTokenException.class, () -> holdfast.put("key", "late", WriteOptions.guardedBy(lock)));
                    next.set(holdfast.lock("lost"));
                    throw new IOException("of the work");
                }));
        assertEquals(
                LossReason.SESSION_ENDED,
                assertInstanceOf(LockLostException.class, thrown.getSuppressed()[0])
                        .reason());
        try (LockHandle holder = next.get()) {
            holdfast.put("key", "of the next holder", WriteOptions.guardedBy(holder));
        }
    }

    @Test
    void locksSurviveAFullCommonPoolAndAHungCallback() throws Exception {
        CompletableFuture<Void> end = new CompletableFuture<>();
        Semaphore blocked = new Semaphore(0);
        int size = ForkJoinPool.getCommonPoolParallelism();
        assertTrue(size > 1, "the JDK does not use so small a pool");
        CountDownLatch gate = new CountDownLatch(1);
        try (LockHandle kept = holdfast.lock("kept", SHORT)) {
            for (int count = 0; count < size; count++) {
                // The pool would add a thread for one that waits in a CompletableFuture.
                ForkJoinPool.commonPool().submit(() -> {
                    blocked.release();
                    return gate.await(Eventually.TIMEOUT.toSeconds(), TimeUnit.SECONDS);
                });
            }
            blocked.acquire(size);
            for (String name : List.of("hangs", "hangs too")) {
                holdfast.lock(name, SHORT).onLost(reason -> {
                    blocked.release();
                    end.join();
                });
                server.revoke(name);
                assertTrue(blocked.tryAcquire(Eventually.TIMEOUT.toSeconds(), TimeUnit.SECONDS));
            }
            assertEquals(Optional.empty(), holdfast.tryLock("kept", SHORT.maxWait(Duration.ofSeconds(4))));
            kept.check();
        } finally {
            gate.countDown();
            end.complete(null);
        }
    }

    @Test
    void afterAnOutageTheSameNameIsRenewedAgain() throws Exception {
        try (Relay relay = new Relay(server);
                Holdfast client = relay.connect(server)) {
            LockHandle first = client.lock("outage", SHORT);
            relay.cut();
            Eventually.await("the loss", () -> !first.isHeld());
            assertFalse(client.isReachable());
            relay.heal();
            try (LockHandle second = client.lock("outage", SHORT)) {
                assertEquals(
                        LossReason.LEASE_EXPIRED,
                        assertThrows(LockLostException.class, first::close).reason());
                assertEquals(Optional.empty(), holdfast.tryLock("outage", SHORT.maxWait(Duration.ofSeconds(4))));
                assertTrue(second.isHeld() && second.token() > first.token() && client.isReachable());
            }
        }
    }

    @Test
    void aLockTakesTwoRequestsAndTwoLogEntries() throws Exception {
        try (Relay relay = new Relay(server);
                Holdfast client = relay.connect(server)) {
            long fewest = Long.MAX_VALUE;
            int fewestRequests = Integer.MAX_VALUE;
            // The node adds entries of its own, and a slow response is hedged.
            for (int round = 0; round < 20; round++) {
                long index = cli.get("cluster").get("applied_index").asLong();
                int requests = relay.requests();
                client.withLock("counted", HeldLock::check);
                fewest =
                        Math.min(fewest, cli.get("cluster").get("applied_index").asLong() - index);
                fewestRequests = Math.min(fewestRequests, relay.requests() - requests);
            }
            assertEquals(2, fewest);
            assertEquals(2, fewestRequests);
        }
    }

    @Test
    void anotherThreadReleasesAndAnInterruptDoesNotStopIt() throws Exception {
        LockHandle handle = holdfast.lock("passed");
        assertTrue(Eventually.get(Eventually.inThread(() -> {
            Thread.currentThread().interrupt();
            handle.close();
            return Thread.interrupted();
        })));
        assertEquals(0, cli.holders("passed"));
        assertEquals(Optional.of(LossReason.RELEASED), handle.lossReason());
        handle.close();
    }

    @Test
    void aSemaphoreIsRefusedOnlyIfTheCallersOwnPermitsAreInTheWay() throws Exception {
        try (Session session = holdfast.session(SessionOptions.defaults())) {
            LockOptions one = LockOptions.defaults().session(session).mode(LockMode.permits(1, 2));
            LockHandle other = Eventually.get(Eventually.inThread(() -> holdfast.lock("permits", one)));
            holdfast.withLock("permits", one, outer -> {
                assertThrows(DeadlockException.class, () -> holdfast.lock("permits", one.mode(LockMode.permits(2, 2))));
                assertThrows(
                        LockUnavailableException.class,
                        () -> holdfast.lock("permits", one.maxWait(Duration.ofMillis(300))));
                other.close();
                holdfast.withLock("permits", one, inner -> assertTrue(inner.token() > outer.token()));
            });
        }
    }

    @Test
    void twoBlocksThatWaitForEachOtherGetADeadlock() throws Exception {
        CountDownLatch bothHold = new CountDownLatch(2);
        Function<List<String>, Callable<Boolean>> nest = names -> () -> {
            try (Session session = holdfast.session(SessionOptions.defaults())) {
                LockOptions options = LockOptions.defaults().session(session);
                return holdfast.callWithLock(names.get(0), options, outer -> {
                    bothHold.countDown();
                    bothHold.await();
                    return holdfast.callWithLock(names.get(1), options, HeldLock::isHeld);
                });
            } catch (DeadlockException e) {
                return false;
            }
        };
        Future<Boolean> first = Eventually.inThread(nest.apply(List.of("a", "b")));
        Future<Boolean> second = Eventually.inThread(nest.apply(List.of("b", "a")));
        assertNotEquals(Eventually.get(first), Eventually.get(second));
    }

    @Test
    void aLeaderPublishesAValueUntilItResigns() throws Exception {
        try (Leadership leadership =
                holdfast.campaign("a/ü", LockOptions.defaults().label("first"))) {
            leadership.publish("10.0.0.7:8080");
            Leader leader = holdfast.leader("a/ü").orElseThrow();
            assertEquals(
                    List.of(leadership.token(), "first", "10.0.0.7:8080"),
                    List.of(leader.token(), leader.label(), leader.value().orElseThrow()));
        }
        assertEquals(Optional.empty(), holdfast.leader("a/ü"));
    }

    @Test
    void invalidArgumentsAreRejectedWithoutARequest() {
        assertThrows(IllegalArgumentException.class, () -> holdfast.lock(".."));
        assertThrows(IllegalArgumentException.class, () -> holdfast.lock("half of a pair: " + (char) 0xd83d));
        assertThrows(IllegalArgumentException.class, () -> holdfast.get("a//b"));
        assertThrows(
                IllegalArgumentException.class,
                () -> holdfast.put("a", "b", WriteOptions.defaults().contentType("a\r\nb: c")));
        assertThrows(
                IllegalArgumentException.class, () -> LockOptions.defaults().ttl(Duration.ofMillis(15)));
        assertThrows(
                IllegalArgumentException.class,
                () -> Holdfast.builder().endpoints("user:secret@host:7700").connect());
    }
}
