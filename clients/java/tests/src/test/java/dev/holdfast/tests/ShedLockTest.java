package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LockOptions;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import dev.holdfast.shedlock.HoldfastLockProvider;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import net.javacrumbs.shedlock.core.DefaultLockingTaskExecutor;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockExtender;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.LockingTaskExecutor;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The lock provider, through ShedLock's own executor. */
@ExtendWith(HoldfastExtension.class)
class ShedLockTest {
    private final HoldfastServer server;
    private final LockProvider provider;
    private final LockingTaskExecutor executor;

    ShedLockTest(HoldfastServer server) {
        this.server = server;
        provider = new HoldfastLockProvider(server.client());
        executor = new DefaultLockingTaskExecutor(provider);
    }

    private static LockConfiguration job(String name, Duration atMost, Duration atLeast) {
        return new LockConfiguration(Instant.now(), name, atMost, atLeast);
    }

    private static LockConfiguration job(String name, Duration atMost) {
        return job(name, atMost, Duration.ZERO);
    }

    private boolean isFree(String name) {
        Optional<SimpleLock> lock = provider.lock(job(name, Duration.ofMinutes(1)));
        lock.ifPresent(SimpleLock::unlock);
        return lock.isPresent();
    }

    @Test
    void aLockIsFreeRightAfterItsUnlockAlsoWithTinyTimes() {
        for (long millis : List.of(0L, 1L, 5L, 60_000L, 86_400_000L)) {
            provider.lock(job("tiny", Duration.ofMillis(millis))).orElseThrow().unlock();
        }
        assertTrue(isFree("tiny"));
    }

    @Test
    void staggeredReplicasRunAShortDailyJobOnce() throws IOException {
        AtomicInteger runs = new AtomicInteger();
        for (int replica = 0; replica < 3; replica++) {
            try (Holdfast holdfast = Holdfast.builder()
                    .endpoints(server.endpoint())
                    .namespace(server.namespace())
                    .connect()) {
                Runnable task = runs::incrementAndGet;
                new DefaultLockingTaskExecutor(new HoldfastLockProvider(holdfast))
                        .executeWithLock(task, job("daily", Duration.ofHours(24), Duration.ofHours(23)));
            }
        }
        assertEquals(1, runs.get());
        assertEquals(
                22,
                Duration.ofMillis(new Cli(server)
                                        .get("~/locks/daily")
                                        .at("/hold/remaining_ms")
                                        .asLong()
                                - 1)
                        .toHours());
    }

    @Test
    void aReplicaThatIsCutOffForLongerThanLockAtLeastForDoesNotRepeatTheRun() throws Exception {
        try (Relay relay = new Relay(server);
                Holdfast holdfast = relay.connect(server)) {
            LockConfiguration job = job("late", Duration.ofMinutes(1), Duration.ofSeconds(2));
            relay.cut();
            Future<Optional<SimpleLock>> late = Eventually.inThread(() -> new HoldfastLockProvider(holdfast).lock(job));
            Eventually.await("its first attempt", () -> relay.requests() > 0);
            provider.lock(job).orElseThrow().unlock();
            Eventually.await("the end of the minimum hold", () -> isFree("late"));
            relay.heal();
            String message = assertThrows(ExecutionException.class, () -> Eventually.get(late))
                    .getMessage();
            assertTrue(message.contains("longer than lockAtLeastFor"), message);
        }
    }

    @Test
    void aHolderThatIsCutOffForHalfOfLockAtMostForKeepsTheLock() throws Exception {
        try (Relay relay = new Relay(server);
                Holdfast holdfast = relay.connect(server)) {
            // Half of this is more than the default TTL of other locks.
            SimpleLock lock = new HoldfastLockProvider(holdfast)
                    .lock(job("cut", Duration.ofSeconds(34)))
                    .orElseThrow();
            relay.cut();
            assertEquals(
                    Optional.empty(),
                    server.client().tryLock("cut", LockOptions.defaults().maxWait(Duration.ofSeconds(17))));
            relay.heal();
            lock.extend(Duration.ofMinutes(1), Duration.ZERO).orElseThrow().unlock();
            assertTrue(isFree("cut"));
        }
    }

    @Test
    void aHolderThatDiesLateLosesItsLockAtLockAtMostFor() throws Exception {
        for (Duration ttlMax : List.of(Duration.ofHours(1), Duration.ofSeconds(7))) {
            try (Relay relay = new Relay(server);
                    Holdfast holdfast = relay.connect(server)) {
                String name = "dies-" + ttlMax.toSeconds();
                Instant began = Instant.now();
                new HoldfastLockProvider(holdfast, ttlMax)
                        .lock(job(name, Duration.ofSeconds(10)))
                        .orElseThrow();
                LockOptions waiting = LockOptions.defaults().maxWait(Duration.ofSeconds(8));
                assertEquals(Optional.empty(), server.client().tryLock(name, waiting));
                relay.cut();
                Eventually.await("the end of the lock", () -> isFree(name));
                long held = Duration.between(began, Instant.now()).toMillis();
                assertTrue(held >= 10_000 && held < 13_000, name + " was held for " + held + " ms");
                relay.heal();
            }
        }
    }

    @Test
    void aJobThatHangsLosesItsLockAndCannotExtendIt() throws Throwable {
        LockingTaskExecutor.Task hangs = () -> {
            Eventually.await("the end of the lock", () -> isFree("hangs"));
            LockExtender.extendActiveLock(Duration.ofMinutes(1), Duration.ZERO);
        };
        assertThrows(
                LockExtender.LockCanNotBeExtendedException.class,
                () -> executor.executeWithLock(hangs, job("hangs", Duration.ofSeconds(1))));
    }

    @Test
    void anExtensionMovesBothLimits() throws Throwable {
        LockingTaskExecutor.Task extending = () -> {
            LockExtender.extendActiveLock(Duration.ofMinutes(20), Duration.ofMinutes(10));
            // The first limit and its grace have passed by then.
            LockOptions waiting = LockOptions.defaults().maxWait(Duration.ofSeconds(9));
            assertEquals(
                    Optional.empty(),
                    Eventually.get(Eventually.inThread(() -> server.client().tryLock("extended", waiting))));
            assertEquals(1, new Cli(server).holders("extended"));
        };
        executor.executeWithLock(extending, job("extended", Duration.ofSeconds(3)));
        assertFalse(isFree("extended"));
        assertEquals(
                9,
                Duration.ofMillis(new Cli(server)
                                .get("~/locks/extended")
                                .at("/hold/remaining_ms")
                                .asLong())
                        .toMinutes());
    }

    @Test
    void aLockWhoseReleaseFailsInAnOutageIsFreedAfterIt() throws Exception {
        try (Relay relay = new Relay(server);
                Holdfast holdfast = Holdfast.builder()
                        .endpoints(relay.endpoint())
                        .namespace(server.namespace())
                        .timeout(Duration.ofSeconds(2))
                        .connect()) {
            SimpleLock lock = new HoldfastLockProvider(holdfast)
                    .lock(job("finished", Duration.ofHours(1)))
                    .orElseThrow();
            relay.cut();
            lock.unlock();
            assertFalse(isFree("finished"));
            relay.heal();
            Eventually.await("the release", () -> isFree("finished"));
        }
    }

    @Test
    void anOutageThrows() throws IOException {
        try (Relay relay = new Relay(server);
                Holdfast holdfast = Holdfast.builder()
                        .endpoints(relay.endpoint())
                        .timeout(Duration.ofSeconds(1))
                        .connect()) {
            relay.cut();
            assertThrows(
                    HoldfastException.class,
                    () -> new HoldfastLockProvider(holdfast).lock(job("outage", Duration.ofMinutes(1))));
            relay.heal();
        }
    }
}
