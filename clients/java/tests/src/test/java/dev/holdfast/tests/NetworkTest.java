package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.HeldLock;
import dev.holdfast.Holdfast;
import dev.holdfast.HoldfastException;
import dev.holdfast.LockHandle;
import dev.holdfast.LockMode;
import dev.holdfast.LockOptions;
import dev.holdfast.Watch;
import dev.holdfast.WriteOptions;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.Security;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;

/** Connections that fail silently, and names that change. */
@ExtendWith(HoldfastExtension.class)
class NetworkTest {
    private final HoldfastServer server;

    NetworkTest(HoldfastServer server) {
        this.server = server;
    }

    @Test
    void aHedgeDialsWhenAllPooledConnectionsAreFrozen() throws Exception {
        try (Relay relay = new Relay(server);
                Holdfast client = relay.connect(server)) {
            LockHandle holder = server.client().lock("pooled");
            LockOptions shared = LockOptions.defaults().mode(LockMode.SHARED);
            List<Future<Long>> readers = IntStream.range(0, 20)
                    .mapToObj(
                            number -> Eventually.inThread(() -> client.callWithLock("pooled", shared, HeldLock::token)))
                    .toList();
            Eventually.await("20 waits", () -> new Cli(server).waiters("pooled") == 20);
            holder.close();
            for (Future<Long> reader : readers) {
                Eventually.get(reader);
            }
            assertTrue(relay.openConnections() > 10);
            relay.freezeOpen();
            client.withLock("pooled", HeldLock::check);
            Eventually.await("the frozen connections are dropped", () -> relay.openConnections() <= 2);
        }
    }

    @Test
    void halfAResponseTimesOutAndItsSocketIsClosed() throws Exception {
        try (ServerSocket listener = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            Future<Long> untilClosed = Eventually.inThread(() -> {
                try (Socket socket = listener.accept()) {
                    socket.getOutputStream()
                            .write("HTTP/1.1 200 OK\r\nCluster-Id: a\r\nContent-Length: 9\r\n\r\nhalf"
                                    .getBytes(StandardCharsets.UTF_8));
                    return socket.getInputStream().transferTo(OutputStream.nullOutputStream());
                }
            });
            server.client().put("key", "whole");
            try (Holdfast client = Holdfast.builder()
                    .endpoints("127.0.0.1:" + listener.getLocalPort(), server.endpoint())
                    .namespace(server.namespace())
                    .attemptTimeout(Duration.ofSeconds(1))
                    .connect()) {
                assertEquals("whole", client.get("key").orElseThrow().text());
                assertTrue(Eventually.get(untilClosed) > 0);
            }
        }
    }

    @Test
    void aWatchBehindASilentProxyResumes() throws Exception {
        try (Relay relay = new Relay(server);
                Holdfast client = relay.connect(server);
                Watch watch = client.watch("silent/")) {
            watch.next();
            relay.freezeOpen();
            server.client().put("silent/key", "new");
            assertEquals(
                    "[put silent/key]",
                    watch.poll(Duration.ofSeconds(10)).orElseThrow().changes().toString());
        }
    }

    @Test
    void aNameFailsToResolveAndThenLeadsToANewAddress(@TempDir Path directory) throws Exception {
        Path hosts = directory.resolve("hosts");
        Files.writeString(hosts, "");
        try (Relay first = new Relay(server, "127.0.0.2", 0);
                Relay second = new Relay(server, "127.0.0.3", first.port());
                Relay third = new Relay(server, "127.0.0.4", first.port());
                Child child = new Child(
                        server,
                        Map.of("HOLDFAST_ENDPOINT", "my_cluster:" + first.port()),
                        Resolving.class,
                        "-Djdk.net.hosts.file=" + hosts)) {
            child.expect("unavailable");
            Files.writeString(hosts, "127.0.0.2 my_cluster\n");
            child.expect("held");

            Files.writeString(hosts, "");
            first.freezeOpen();
            child.send("while the name fails");
            child.expect("written, and still held");

            Files.writeString(hosts, "127.0.0.3 my_cluster\n127.0.0.4 my_cluster\n");
            first.cut();
            second.cut();
            child.send("at the second of two new addresses");
            child.expect("written, and still held");
            assertTrue(third.requests() > 0);
        }
    }

    static final class Resolving {
        public static void main(String[] arguments) throws Exception {
            Security.setProperty("networkaddress.cache.ttl", "0");
            Security.setProperty("networkaddress.cache.negative.ttl", "0");
            try (Holdfast impatient =
                    Holdfast.builder().timeout(Duration.ofMillis(500)).connect()) {
                Child.emit(assertThrows(HoldfastException.class, () -> impatient.get("key"))
                        .code());
            }
            Holdfast holdfast =
                    Holdfast.builder().attemptTimeout(Duration.ofSeconds(2)).connect();
            LockHandle lock = holdfast.lock("resolved");
            Child.emit("held");
            while (true) {
                holdfast.put("key", Child.readLine(), WriteOptions.guardedBy(lock));
                lock.check();
                Child.emit("written, and still held");
            }
        }
    }
}
