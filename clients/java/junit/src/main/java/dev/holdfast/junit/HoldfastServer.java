package dev.holdfast.junit;

import dev.holdfast.Holdfast;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.HttpURLConnection;
import java.net.URI;
import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.UUID;

/** The node of a test, and the namespace of its class. */
public final class HoldfastServer {
    private static final int TIMEOUT_MILLIS = 30_000;

    private final String endpoint = DevNode.endpoint();
    private final String namespace = "test-" + UUID.randomUUID();
    private final Holdfast client =
            Holdfast.builder().endpoints(endpoint).namespace(namespace).connect();

    HoldfastServer() {
        try {
            send("PUT", "", "");
        } catch (IOException e) {
            throw new UncheckedIOException("cannot create a namespace at " + endpoint, e);
        }
    }

    /** Returns the node's URL, as in {@code http://127.0.0.1:PORT}. */
    public String endpoint() {
        return endpoint;
    }

    /** Returns the namespace of the test class. */
    public String namespace() {
        return namespace;
    }

    /** Returns a client for that namespace. It ignores the environment's settings, and is closed after the class. */
    public Holdfast client() {
        return client;
    }

    /**
     * Takes a lock away from its holders. Their guarded writes fail at once, and they learn of the loss at their next keepalive,
     * within a fifth of the TTL. Only then can another client get the lock.
     *
     * @throws IllegalStateException if the lock has no holder
     */
    public void revoke(String lock) {
        String path =
                "/locks/" + URLEncoder.encode(lock, StandardCharsets.UTF_8).replace("+", "%20");
        try {
            List<String> tokens = tokens(path);
            if (tokens.isEmpty()) {
                throw new IllegalStateException(
                        "the lock \"" + lock + "\" has no holder in the namespace " + namespace);
            }
            for (String token : tokens) {
                revoke(path, token);
            }
        } catch (IOException e) {
            throw new UncheckedIOException("cannot revoke the lock \"" + lock + "\"", e);
        }
    }

    private void revoke(String path, String token) throws IOException {
        try {
            send("POST", path + "/force-release", "{\"fencing_token\":" + token + ",\"reason\":\"revoked by a test\"}");
        } catch (IOException e) {
            // A holder may release the lock by itself when it sees the loss of another.
            if (tokens(path).contains(token)) {
                throw e;
            }
        }
    }

    private List<String> tokens(String path) throws IOException {
        return JsonValues.at(send("GET", path, ""), "/holders/\\d+/fencing_token");
    }

    private String send(String method, String path, String body) throws IOException {
        URI url = URI.create(endpoint + "/v1/namespaces/" + namespace + path);
        HttpURLConnection connection = (HttpURLConnection) url.toURL().openConnection(java.net.Proxy.NO_PROXY);
        try {
            connection.setRequestMethod(method);
            connection.setConnectTimeout(TIMEOUT_MILLIS);
            connection.setReadTimeout(TIMEOUT_MILLIS);
            connection.setRequestProperty("Accept", "application/json");
            if (!body.isEmpty()) {
                connection.setRequestProperty("Content-Type", "application/json");
                connection.setDoOutput(true);
                connection.getOutputStream().write(body.getBytes(StandardCharsets.UTF_8));
            }
            int status = connection.getResponseCode();
            InputStream input = status / 100 == 2 ? connection.getInputStream() : connection.getErrorStream();
            String text = input == null ? "" : new String(input.readAllBytes(), StandardCharsets.UTF_8);
            if (status / 100 != 2) {
                throw new IOException("status " + status + ": " + text);
            }
            return text;
        } finally {
            connection.disconnect();
        }
    }
}
