package dev.holdfast.tests;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.holdfast.Holdfast;
import dev.holdfast.LiveOptions;
import dev.holdfast.LockHandle;
import dev.holdfast.junit.HoldfastExtension;
import dev.holdfast.junit.HoldfastServer;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** The threads and sockets of clients. Each test has a JVM in which nothing else runs. */
@ExtendWith(HoldfastExtension.class)
class ResourcesTest {
    static int threads() {
        return ManagementFactory.getThreadMXBean().getThreadCount();
    }

    static long sockets() throws IOException {
        try (Stream<Path> files = Files.list(Path.of("/proc/self/fd"))) {
            return files.filter(file -> {
                        try {
                            return Files.readSymbolicLink(file).toString().startsWith("socket:");
                        } catch (IOException closedMeanwhile) {
                            return false;
                        }
                    })
                    .count();
        }
    }

    @Test
    void aThousandHeldLocksTakeAtMostTenThreadsAndTenConnections(HoldfastServer server) throws Exception {
        try (Relay relay = new Relay(server);
                Child child = new Child(server, Map.of("HOLDFAST_ENDPOINT", relay.endpoint()), Holding.class)) {
            child.expect("all held");
            int connections = 0;
            for (int renewals = relay.sharedKeepalives() + 16; relay.sharedKeepalives() < renewals; Thread.sleep(10)) {
                connections = Math.max(connections, relay.openConnections());
            }
            child.send("count");
            child.expect("1000 held");
            int threads = Integer.parseInt(child.next());
            System.out.println("1,000 locks: at most " + threads + " threads and " + connections + " connections");
            assertTrue(threads <= 10 && connections <= 10, threads + " threads and " + connections + " connections");
        }
    }

    static final class Holding {
        public static void main(String[] arguments) throws Exception {
            int before = threads();
            Holdfast holdfast = Holdfast.connect();
            List<LockHandle> locks = new ArrayList<>();
            for (int number = 0; number < 1_000; number++) {
                locks.add(holdfast.lock("many/" + number));
            }
            ManagementFactory.getThreadMXBean().resetPeakThreadCount();
            Child.emit("all held");
            Child.readLine();
            Child.emit(locks.stream().filter(LockHandle::isHeld).count() + " held");
            Child.emit(ManagementFactory.getThreadMXBean().getPeakThreadCount() - before);
            holdfast.close();
        }
    }

    @Test
    void twoHundredClosedClientsLeaveNoThreadAndNoSocket(HoldfastServer server) throws Exception {
        server.client().put("closed/key", "value");
        try (Child child = new Child(server, Map.of(), Closing.class)) {
            child.expect("nothing is left");
            child.expect("exited");
        }
    }

    static final class Closing {
        public static void main(String[] arguments) throws Exception {
            // The JDK keeps one socket for itself from the first use on.
            new ServerSocket(0, 1, InetAddress.getLoopbackAddress()).close();
            int threads = threads();
            long sockets = sockets();
            for (int number = 0; number < 200; number++) {
                try (Holdfast holdfast = Holdfast.connect()) {
                    holdfast.lock("closed");
                    holdfast.watch("closed/").next();
                    holdfast.liveConfig(List.of("closed/"), LiveOptions.defaults());
                }
            }
            Eventually.await("the threads end", () -> threads() <= threads);
            assertEquals(sockets, sockets());
            Child.emit("nothing is left");
            // This does not keep the JVM alive.
            Holdfast.connect().lock("forgotten");
        }
    }
}
