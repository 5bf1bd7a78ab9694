package dev.holdfast.driver;

import com.fasterxml.jackson.databind.JsonNode;
import dev.holdfast.HeldLock;
import dev.holdfast.LockLostException;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.HashMap;
import java.util.Map;

/** Runs the blocks of a {@code work} command, and records their events. */
final class Worker {
    private static final long STEP_MILLIS = 20;

    private final JsonNode command;
    private final ClaimFields claim;
    private boolean hasEntered;

    Worker(JsonNode command, ClaimFields claim) {
        this.command = command;
        this.claim = claim;
    }

    void start() {
        Thread thread = new Thread(this::run);
        thread.setDaemon(true);
        thread.start();
    }

    private void run() {
        try {
            for (int round = 0; round < command.path("rounds").asInt(); round++) {
                hasEntered = false;
                claim.inBlock(this::block);
            }
        } catch (InterruptedException | RuntimeException e) {
            if (!hasEntered) {
                record("error", 0, Instant.now(), Driver.describe(e));
            }
        } finally {
            record("done", 0, Instant.now(), Map.of());
        }
    }

    private void block(HeldLock lock) throws InterruptedException {
        hasEntered = true;
        long token = lock.token(claim.lock());
        Instant end = Instant.now().plus(Driver.millis(command, "work_ms"));
        try {
            while (true) {
                // The time is read first, so that the lock was held then even if the process is paused in between.
                Instant now = Instant.now();
                lock.check();
                record("step", token, now, Map.of());
                if (!now.isBefore(end)) {
                    return;
                }
                Thread.sleep(Math.min(STEP_MILLIS, Duration.between(now, end).toMillis() + 1));
            }
        } catch (LockLostException e) {
            record("lost", token, Instant.now(), Map.of("reason", Driver.describe(e.reason())));
            Thread.sleep(command.path("cleanup_ms").asLong());
            throw e;
        } finally {
            record("end", token, Instant.now(), Map.of());
        }
    }

    private void record(String event, long token, Instant at, Map<String, Object> more) {
        Map<String, Object> line = new HashMap<>(more);
        line.putAll(Map.of(
                "worker", command.path("worker").asText(), "lock", claim.lock(), "event", event, "token", token));
        line.put("at_us", ChronoUnit.MICROS.between(Instant.EPOCH, at));
        try (OutputStream journal = new FileOutputStream(System.getenv("DRIVER_JOURNAL"), true)) {
            journal.write((Driver.JSON.writeValueAsString(line) + "\n").getBytes(StandardCharsets.UTF_8));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
