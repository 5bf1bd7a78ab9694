package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Leadership;
import dev.holdfast.LockLostException;
import dev.holdfast.LockOptions;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import dev.holdfast.shedlock.HoldfastLockProvider;
import dev.holdfast.spring.HoldfastLeaderInitiator;
import dev.holdfast.spring.HoldfastLockRegistry;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.spring.ExtendedLockConfigurationExtractor;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.junit.jupiter.api.Tag;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.EventListener;
import org.springframework.core.task.SyncTaskExecutor;
import org.springframework.core.task.TaskExecutor;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.leader.event.OnGrantedEvent;
import org.springframework.integration.leader.event.OnRevokedEvent;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;

/** The beans for locks and leadership. */
@Tag("spring")
@ExtendWith(HoldfastExtension.class)
class SpringLocksTest {
    private final HoldfastServer server;
    private final Cli cli;
    private final HoldfastLockRegistry registry;

    SpringLocksTest(HoldfastServer server) {
        this.server = server;
        cli = new Cli(server);
        registry = new HoldfastLockRegistry(server.client(), Duration.ofSeconds(3));
    }

    @Test
    void aLockOfTheRegistryIsReentrantAndBelongsToItsThread() throws Exception {
        Lock lock = registry.obtain(7);
        Thread.currentThread().interrupt();
        lock.lock();
        assertTrue(Thread.interrupted());
        assertTrue(registry.obtain("7").tryLock());
        assertFalse(Eventually.get(Eventually.inThread(() -> lock.tryLock(50, TimeUnit.MILLISECONDS))));
        Eventually.get(Eventually.inThread(() -> assertThrows(IllegalMonitorStateException.class, lock::unlock)));
        lock.unlock();
        assertEquals(1, cli.holders("7"));
        lock.unlock();
        assertEquals(0, cli.holders("7"));
        assertEquals(Optional.empty(), registry.held(7));
        assertThrows(IllegalArgumentException.class, () -> registry.obtain(new Object()));
    }

    @Test
    void aLostLockOfTheRegistryThrowsAndIsCleanedUp() throws Exception {
        Lock lock = registry.obtain("lost");
        lock.lock();
        server.revoke("lost");
        Eventually.await("the loss", () -> !registry.held("lost").orElseThrow().isHeld());
        assertThrows(LockLostException.class, lock::tryLock);
        assertThrows(LockLostException.class, lock::unlock);
        assertTrue(lock.tryLock());
        lock.unlock();
    }

    @Test
    void springsOwnInitiatorLeadsAgainAfterALoss() throws Exception {
        Recording candidate = new Recording("polled");
        LockRegistryLeaderInitiator initiator = new LockRegistryLeaderInitiator(registry, candidate);
        initiator.start();
        try {
            assertEquals("granted", candidate.next());
            server.revoke("polled");
            assertEquals(List.of("revoked", "granted"), List.of(candidate.next(), candidate.next()));
        } finally {
            initiator.stop();
        }
        Eventually.await("the release", () -> cli.holders("polled") == 0);
    }

    static class Recording extends DefaultCandidate {
        final BlockingQueue<String> events = new LinkedBlockingQueue<>();

        Recording(String role) {
            super("id", role);
        }

        String next() throws InterruptedException {
            return events.poll(Eventually.TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        }

        @Override
        public void onGranted(Context context) {
            events.add("granted");
        }

        @Override
        public void onRevoked(Context context) {
            events.add("revoked");
        }
    }

    @Test
    void aLeaderResignsOnlyAfterOnRevokedHasReturned() throws Exception {
        Recording candidate = new Recording("yielding") {
            @Override
            public void onGranted(Context context) {
                super.onGranted(context);
                assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
            }

            @Override
            public void onRevoked(Context context) {
                events.add("revoked: " + context.isLeader() + ", "
                        + server.client().leader("yielding").isPresent());
            }
        };
        HoldfastLeaderInitiator initiator =
                new HoldfastLeaderInitiator(server.client(), candidate, Duration.ofMinutes(1));
        initiator.start();
        assertEquals("granted", candidate.next());
        long token = initiator.leadership().orElseThrow().token();
        initiator.getContext().yield();
        assertEquals(List.of("revoked: false, true", "granted"), List.of(candidate.next(), candidate.next()));
        assertTrue(initiator.leadership().orElseThrow().token() > token);
        CompletableFuture<Void> stopped = new CompletableFuture<>();
        initiator.stop(() -> stopped.complete(null));
        Eventually.get(stopped);
        assertEquals("revoked: false, true", candidate.next());
        assertEquals(Optional.empty(), server.client().leader("yielding"));
    }

    @Test
    void aLeaderThatWasPausedBeyondItsTtlKnowsThatAtOnceAndCampaignsAgain() throws Exception {
        try (Child child =
                new Child(server, Map.of("HOLDFAST_LEADER_ROLE", "paused", "HOLDFAST_LOCK_TTL", "3s"), Leading.class)) {
            child.expect("granted");
            child.send("ask");
            child.expect("leader: true");
            child.signal("STOP");
            try (Leadership rival = server.client().campaign("paused", LockOptions.defaults())) {
                child.send("ask");
                child.signal("CONT");
                assertEquals(Set.of("leader: false", "revoked"), Set.of(child.next(), child.next()));
                rival.check();
            }
            child.expect("granted");
        }
    }

    static final class Leading {
        public static void main(String[] arguments) throws IOException {
            ApplicationContext context = Application.with(Leading.class).run();
            while (Child.readLine() != null) {
                Child.emit("leader: "
                        + context.getBean(HoldfastLeaderInitiator.class)
                                .getContext()
                                .isLeader());
            }
        }

        @EventListener(OnGrantedEvent.class)
        void granted() {
            Child.emit("granted");
        }

        @EventListener(OnRevokedEvent.class)
        void revoked() {
            Child.emit("revoked");
        }
    }

    @Test
    void afterSigtermAJobKeepsItsLockAndReleasesItWhenItIsInterrupted() throws Exception {
        try (Child child =
                new Child(server, Map.of(), Working.class, "-Dspring.lifecycle.timeout-per-shutdown-phase=7s")) {
            child.expect("working");
            child.signal("TERM");
            // This is longer than a client waits for its blocks.
            assertEquals(
                    Optional.empty(),
                    server.client().tryLock("job", LockOptions.defaults().maxWait(Duration.ofSeconds(6))));
            child.expect("interrupted");
            child.expect("exited");
            assertEquals(0, cli.holders("job"), child::output);
        }
    }

    @EnableScheduling
    static class Working {
        public static void main(String[] arguments) throws IOException {
            Application.with(Working.class).run();
            Child.readLine();
        }

        @Scheduled(fixedDelay = 1_000)
        @SchedulerLock(name = "job")
        public void work() {
            Child.emit("working");
            assertThrows(InterruptedException.class, () -> Thread.sleep(Long.MAX_VALUE));
            Child.emit("interrupted");
            Thread.currentThread().interrupt();
        }
    }

    @Test
    void aJobWithoutLockAtMostForHasNoLimitUnlessThePropertySetsOne() throws Exception {
        assertEquals(Duration.parse(HoldfastLockProvider.WHILE_RUNNING), defaultLockAtMostFor());
        assertEquals(Duration.ofMinutes(10), defaultLockAtMostFor("--holdfast.scheduler.lock-at-most-for=10m"));
    }

    private static Duration defaultLockAtMostFor(String... arguments) throws NoSuchMethodException {
        try (ConfigurableApplicationContext context = Application.with().run(arguments)) {
            return context.getBean(ExtendedLockConfigurationExtractor.class)
                    .getLockConfiguration(new Working(), Working.class.getMethod("work"), new Object[0])
                    .orElseThrow()
                    .getLockAtMostFor();
        }
    }

    @Test
    void jobsStayOnTheApplicationsOwnScheduler() throws Exception {
        try (ConfigurableApplicationContext context =
                Application.with(OwnScheduler.class).run()) {
            assertTrue(
                    Eventually.get(context.getBean(OwnScheduler.class).thread).startsWith("ownScheduler"));
        }
    }

    @Test
    void theApplicationsOnlyExecutorStaysItsDefault() {
        try (ConfigurableApplicationContext context =
                Application.with(OwnExecutor.class).run()) {
            assertSame(context.getBean("mailPool"), context.getBean(TaskExecutor.class));
        }
    }

    static class OwnExecutor {
        @Bean
        static TaskExecutor mailPool() {
            return new SyncTaskExecutor();
        }
    }

    @Test
    void aListenerThatEndsTheProcessAfterALossDoesNotHoldUpTheShutdown() throws Exception {
        Map<String, String> variables = Map.of("HOLDFAST_LEADER_ROLE", "exiting", "HOLDFAST_LOCK_TTL", "3s");
        try (Child child =
                new Child(server, variables, Exiting.class, "-Dspring.lifecycle.timeout-per-shutdown-phase=1h")) {
            child.expect("granted");
            cli.run(
                    "session",
                    "end",
                    cli.get("~/elections/exiting").at("/leader/session").asText());
            child.expect("exited");
        }
    }

    static final class Exiting {
        public static void main(String[] arguments) throws IOException {
            Application.with(Exiting.class).run();
            Child.readLine();
        }

        @EventListener(OnGrantedEvent.class)
        void granted() {
            Child.emit("granted");
        }

        @EventListener(OnRevokedEvent.class)
        void revoked() {
            System.exit(1);
        }
    }

    @EnableScheduling
    @EnableSchedulerLock(defaultLockAtMostFor = "1m")
    static class OwnScheduler {
        final CompletableFuture<String> thread = new CompletableFuture<>();

        @Bean
        static ThreadPoolTaskScheduler ownScheduler() {
            return new ThreadPoolTaskScheduler();
        }

        @Scheduled(fixedDelay = 1_000)
        void work() {
            thread.complete(Thread.currentThread().getName());
        }
    }
}
