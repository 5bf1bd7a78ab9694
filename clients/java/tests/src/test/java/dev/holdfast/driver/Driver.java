package dev.holdfast.driver;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import dev.holdfast.Guard;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.Item;
import dev.holdfast.LiveConfig;
import dev.holdfast.LockHandle;
import dev.holdfast.LockLostException;
import dev.holdfast.LossReason;
import dev.holdfast.Session;
import dev.holdfast.SessionOptions;
import dev.holdfast.Txn;
import dev.holdfast.TxnResult;
import dev.holdfast.Watch;
import dev.holdfast.WriteOptions;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;

/** Exposes the client to a test harness, with the protocol in {@code clients/DRIVER.md}. */
public final class Driver {
    static final ObjectMapper JSON = new ObjectMapper();

    private final Holdfast holdfast = Holdfast.connect();
    private final Map<String, Session> sessions = new HashMap<>();
    private final Map<String, LockHandle> handles = new TreeMap<>();
    private Watch watch;
    private LiveConfig live;

    public static void main(String[] arguments) throws IOException {
        System.setProperty("java.util.logging.SimpleFormatter.format", "%5$s%n");
        Driver driver = new Driver();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Map<String, ?> result;
            try {
                result = driver.execute(JSON.readTree(line));
            } catch (Exception e) {
                result = Map.of("error", describe(e));
            }
            System.out.write(JSON.writeValueAsBytes(result));
            System.out.println();
        }
    }

    static Map<String, Object> describe(Exception error) {
        String code = error instanceof HoldfastException failure && failure.status() != 0 ? failure.code() : "";
        return Map.of("code", code, "message", error.toString());
    }

    static String describe(LossReason reason) {
        return switch (reason) {
            case LEASE_EXPIRED, MAX_HOLD -> "deadline";
            case SESSION_ENDED, REVOKED -> "revoked";
            default -> "closed";
        };
    }

    static Duration millis(JsonNode command, String field) {
        return Duration.ofMillis(command.path(field).asLong());
    }

    private Map<String, ?> execute(JsonNode command) throws Exception {
        String lock = command.path("lock").asText();
        return switch (command.path("op").asText()) {
            case "session" -> openSession(command);
            case "lock" -> lock(command);
            case "held" -> Map.of("held", handles.get(lock).isHeld());
            case "holding" ->
                Map.of(
                        "locks",
                        handles.keySet().stream()
                                .filter(name -> handles.get(name).isHeld())
                                .toList());
            case "lost" -> awaitLoss(handles.get(lock));
            case "interrupt" ->
                Map.of(
                        "interrupted",
                        Interruptions.run(
                                claim(command),
                                command.path("rounds").asInt(),
                                command.path("seed").asLong()));
            case "get" -> get(command.path("key").asText());
            case "put" -> Map.of("revision", put(command));
            case "txn" -> Map.of("revision", txn(command));
            case "next" ->
                Map.of(
                        "values",
                        watch.next().changes().stream()
                                .map(change -> change.item().map(Item::text).orElse(""))
                                .toList());
            case "config" -> Live.status(live);
            default -> executeWithoutResult(command, lock);
        };
    }

    private Map<String, ?> executeWithoutResult(JsonNode command, String lock) throws Exception {
        switch (command.path("op").asText()) {
            case "end_session" -> sessions.get(command.path("session").asText()).close();
            case "downgrade" -> handles.get(lock).downgrade();
            case "release" -> release(handles.get(lock));
            case "work" -> new Worker(command, claim(command)).start();
            case "nest" -> {
                ClaimFields outer = claim(command);
                outer.inBlock(
                        held -> outer.on(command.path("inner").asText(lock)).inBlock(inner -> {}));
            }
            case "close" -> close(command.path("keep_sessions").asBoolean());
            case "watch" -> watch(command.path("key").asText());
            case "live" -> live = Live.start(holdfast, command);
            case "end_live" -> live.close();
            default -> throw new IllegalArgumentException("unknown op in " + command);
        }
        return Map.of();
    }

    private Map<String, ?> openSession(JsonNode command) {
        SessionOptions options =
                SessionOptions.defaults().ttl(millis(command, "ttl_ms")).lockDelay(millis(command, "lock_delay_ms"));
        Session session = holdfast.session(options);
        sessions.put(command.path("session").asText(), session);
        return Map.of("id", session.id());
    }

    private ClaimFields claim(JsonNode command) {
        return ClaimFields.of(
                holdfast, command, sessions.get(command.path("session").asText()));
    }

    private Map<String, ?> lock(JsonNode command) throws Exception {
        ClaimFields claim = claim(command);
        Duration cancelAfter = millis(command, "cancel_ms");
        Optional<LockHandle> handle =
                cancelAfter.isZero() ? Optional.of(claim.acquire()) : Interruptions.after(cancelAfter, claim::acquire);
        handle.ifPresent(held -> handles.put(claim.lock(), held));
        return handle.isPresent() ? Map.of("token", handle.get().token(claim.lock())) : Map.of("cancelled", true);
    }

    private static Map<String, ?> awaitLoss(LockHandle handle) {
        CompletableFuture<LossReason> lost = new CompletableFuture<>();
        handle.onLost(lost::complete);
        return Map.of("reason", describe(lost.join()));
    }

    private static void release(LockHandle handle) {
        try {
            handle.release();
        } catch (LockLostException ignored) {
            // The lock is released all the same, and the command "lost" has the reason.
        }
    }

    private void close(boolean keepsSessions) {
        if (keepsSessions) {
            holdfast.closeKeepingSessions();
        } else {
            holdfast.close();
        }
    }

    private void watch(String prefix) {
        if (watch != null) {
            watch.close();
        }
        watch = holdfast.watch(prefix);
    }

    private Map<String, ?> get(String key) {
        Item item = holdfast.get(key).orElseThrow();
        return Map.of("value", item.text(), "revision", item.revision());
    }

    private WriteOptions guarded(JsonNode command) {
        String lock = command.path("lock").asText();
        if (lock.isEmpty()) {
            return WriteOptions.defaults();
        }
        boolean isFromHandle = command.path("from_handle").asBoolean() && handles.containsKey(lock);
        return WriteOptions.defaults()
                .guard(
                        isFromHandle
                                ? handles.get(lock).guard(lock)
                                : Guard.ofLock(lock, command.path("token").asLong()));
    }

    private long put(JsonNode command) {
        WriteOptions options = command.hasNonNull("if_revision")
                ? guarded(command).ifRevision(command.path("if_revision").asLong())
                : guarded(command);
        return holdfast.put(command.path("key").asText(), command.path("value").asText(), options);
    }

    private long txn(JsonNode command) {
        String key = command.path("key").asText();
        Txn txn = Txn.when(Txn.Condition.revision(
                        key, Txn.Operator.EQUAL, command.path("if_revision").asLong()))
                .then(Txn.Op.put(key, command.path("value").asText()));
        TxnResult result = holdfast.txn(txn, guarded(command));
        return result.succeeded() ? result.revision() : 0;
    }
}
