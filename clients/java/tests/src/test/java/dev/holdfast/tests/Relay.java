package dev.holdfast.tests;

import dev.holdfast.Holdfast;
import dev.holdfast.junit.HoldfastServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;

/** A TCP relay to a node, which can freeze its connections as a firewall does. */
final class Relay implements AutoCloseable {
    private final ServerSocket listener;
    private final URI node;
    private final Set<Link> links = ConcurrentHashMap.newKeySet();
    private final AtomicInteger requests = new AtomicInteger();
    private final AtomicInteger sharedKeepalives = new AtomicInteger();
    private volatile boolean freezesNew;
    private volatile byte[] refusal;

    private static final class Link {
        private final Socket client;
        private final Socket node;
        private volatile boolean isFrozen;

        Link(Socket client, Socket node) {
            this.client = client;
            this.node = node;
        }
    }

    Relay(HoldfastServer server) throws IOException {
        this(server, "127.0.0.1", 0);
    }

    Relay(HoldfastServer server, String address, int port) throws IOException {
        node = URI.create(server.endpoint());
        listener = new ServerSocket(port, 1_000, InetAddress.getByName(address));
        Eventually.inThread(this::accept);
    }

    int port() {
        return listener.getLocalPort();
    }

    String endpoint() {
        return "http://" + listener.getInetAddress().getHostAddress() + ":" + port();
    }

    Holdfast connect(HoldfastServer server) {
        return Holdfast.builder()
                .endpoints(endpoint())
                .namespace(server.namespace())
                .connect();
    }

    int openConnections() {
        return links.size();
    }

    int requests() {
        return requests.get();
    }

    int sharedKeepalives() {
        return sharedKeepalives.get();
    }

    /** Drops all further data of the connections that are open. */
    void freezeOpen() {
        links.forEach(link -> link.isFrozen = true);
    }

    void cut() {
        freezesNew = true;
        freezeOpen();
    }

    /** Closes the open connections, and responds to all further requests with this error of a node. */
    void refuse(int status, String code) throws IOException {
        String problem = "{\"status\":%d,\"code\":\"%s\",\"applied\":\"no\"}".formatted(status, code);
        refusal = "HTTP/1.1 %d Refused\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s"
                .formatted(status, problem.length(), problem)
                .getBytes(StandardCharsets.UTF_8);
        for (Link link : links) {
            drop(link);
        }
    }

    void heal() {
        freezesNew = false;
        refusal = null;
    }

    private Void accept() throws IOException {
        while (true) {
            Link link = new Link(listener.accept(), new Socket(node.getHost(), node.getPort()));
            links.add(link);
            link.isFrozen = freezesNew;
            Eventually.inThread(() -> forward(link, link.client, link.node));
            Eventually.inThread(() -> forward(link, link.node, link.client));
        }
    }

    private Void forward(Link link, Socket from, Socket to) throws IOException {
        try {
            to.setTcpNoDelay(true);
            byte[] buffer = new byte[1 << 16];
            for (int length = from.getInputStream().read(buffer);
                    length > 0;
                    length = from.getInputStream().read(buffer)) {
                String data = new String(buffer, 0, length, StandardCharsets.ISO_8859_1);
                if (from == link.client) {
                    count(data);
                    // The node of a test accepts no other name.
                    data = data.replaceFirst("\r\nHost: [^\r]*", "\r\nHost: localhost");
                }
                byte[] response = refusal;
                if (response != null) {
                    link.client.getOutputStream().write(response);
                } else if (!link.isFrozen) {
                    to.getOutputStream().write(data.getBytes(StandardCharsets.ISO_8859_1));
                }
            }
            return null;
        } finally {
            if (from == link.client || !link.isFrozen) {
                drop(link);
            }
        }
    }

    private void count(String data) {
        if (data.contains(" HTTP/1.1\r\n")) {
            requests.incrementAndGet();
        }
        if (data.startsWith("POST /v1/keepalives ")) {
            sharedKeepalives.incrementAndGet();
        }
    }

    private void drop(Link link) throws IOException {
        links.remove(link);
        link.client.close();
        link.node.close();
    }

    @Override
    public void close() throws IOException {
        listener.close();
        for (Link link : links) {
            drop(link);
        }
    }
}
