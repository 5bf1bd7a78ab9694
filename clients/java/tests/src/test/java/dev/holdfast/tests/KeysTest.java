package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Applied;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LiveConfig;
import dev.holdfast.LiveOptions;
import dev.holdfast.ReadOptions;
import dev.holdfast.RevisionMismatchException;
import dev.holdfast.Session;
import dev.holdfast.SessionOptions;
import dev.holdfast.Txn;
import dev.holdfast.TxnResult;
import dev.holdfast.Watch;
import dev.holdfast.WatchEvent;
import dev.holdfast.WriteOptions;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;

/** The API for config keys and watches. */
@ExtendWith(HoldfastExtension.class)
class KeysTest {
    private static final WriteOptions NONE = WriteOptions.defaults();

    @Test
    void valuesAndConditions(Holdfast holdfast) {
        byte[] binary = {0, (byte) 0xff, 10};
        long first = holdfast.put(
                "ключ/a b+%", binary, NONE.ifRevision(0).message("grüß & so").idempotencyKey("ключ"));
        assertEquals(
                first,
                holdfast.put(
                        "ключ/a b+%",
                        binary, NONE.ifRevision(0).message("grüß & so").idempotencyKey("ключ")));
        assertThrows(RevisionMismatchException.class, () -> holdfast.put("ключ/a b+%", "text", NONE.ifRevision(0)));
        holdfast.put("ключ/a b+%", "text", NONE.ifRevision(first));
        assertArrayEquals(
                binary,
                holdfast.list("ключ/", ReadOptions.atRevision(first))
                        .items()
                        .get(0)
                        .bytes());
        assertEquals("text", holdfast.get("ключ/a b+%").orElseThrow().text());
        holdfast.delete("ключ/a b+%");
        assertEquals(Optional.empty(), holdfast.get("ключ/a b+%"));
    }

    @Test
    void aListHasAllPages(Holdfast holdfast) {
        for (int batch = 0; batch < 12; batch++) {
            int start = batch * 100;
            holdfast.txn(Txn.when()
                    .then(IntStream.range(start, start + 100)
                            .mapToObj(it -> Txn.Op.put("many/" + it, "v"))
                            .toArray(Txn.Op[]::new)));
        }
        assertEquals(1_200, holdfast.list("many/").items().size());
    }

    @Test
    void aTransactionRunsOneBranch(Holdfast holdfast) {
        holdfast.put("color", "blue");
        TxnResult result = holdfast.txn(Txn.when(Txn.Condition.value("color", Txn.Operator.EQUAL, "red"))
                .then(Txn.Op.delete("color"))
                .otherwise(Txn.Op.get("color"), Txn.Op.get("absent")));
        assertFalse(result.succeeded());
        assertEquals("blue", result.item("color").orElseThrow().text());
        assertEquals(Optional.empty(), result.item("absent"));
    }

    @Test
    void aWatchSeesAnEphemeralKeyComeAndGoAndCanBeResumed(Holdfast holdfast) throws Exception {
        String position;
        try (Watch watch = holdfast.watch("workers/")) {
            WatchEvent initial = watch.next();
            assertTrue(initial.isInitial() && initial.changes().isEmpty());
            position = initial.position();
        }
        try (Session session = holdfast.session(SessionOptions.defaults())) {
            holdfast.put("workers/1", "busy", NONE.ephemeral(session));
        }
        Watch resumed = holdfast.watchAfter("workers/", position);
        assertEquals(
                "[put workers/1][delete workers/1]",
                resumed.next().changes().toString() + resumed.next().changes());
        assertEquals(Optional.empty(), resumed.poll(Duration.ofMillis(50)));
        Future<WatchEvent> waiting = Eventually.inThread(resumed::next);
        resumed.close();
        assertEquals(
                "closed",
                ((HoldfastException) assertThrows(ExecutionException.class, waiting::get)
                                .getCause())
                        .code());
    }

    @Test
    void aCacheIsOnlyForItsEndpoints(HoldfastServer server, @TempDir Path directory) throws Exception {
        LiveOptions cached = LiveOptions.defaults().cacheFile(directory.resolve("cache"));
        server.client().put("cached/key", "of the first cluster");
        server.client().liveConfig(List.of("cached/"), cached).close();
        try (Relay other = new Relay(server);
                Holdfast client = Holdfast.builder()
                        .endpoints(other.endpoint())
                        .namespace(server.namespace())
                        .timeout(Duration.ofSeconds(1))
                        .connect()) {
            other.cut();
            assertEquals(
                    "unavailable",
                    assertThrows(HoldfastException.class, () -> client.liveConfig(List.of("cached/"), cached))
                            .code());
        }
    }

    @Test
    void aLiveConfigSaysWhyItCannotBeFollowed(HoldfastServer server) throws Exception {
        Cli cli = new Cli(server);
        server.client().put("gone/key", "value");
        cli.run("config", "release", "create", "gone/");
        cli.run("config", "release", "rollout", "gone/");
        try (LiveConfig config = server.client()
                .liveConfig(List.of("gone/"), LiveOptions.defaults().released())) {
            cli.run("config", "release", "rm", "gone/", "*", "--force");
            Eventually.await("the error", () -> config.followError().orElse("").contains("no release"));
            cli.run("config", "release", "create", "gone/");
            cli.run("config", "release", "rollout", "gone/");
            Eventually.await("its end", () -> config.followError().isEmpty());
        }
    }

    @Test
    void anInterruptFailsACallAndStaysSet(Holdfast holdfast) {
        Thread.currentThread().interrupt();
        HoldfastException error = assertThrows(HoldfastException.class, () -> holdfast.put("never", "written"));
        assertTrue(Thread.interrupted());
        assertEquals(List.of("interrupted", Applied.NO), List.of(error.code(), error.applied()));
    }
}
