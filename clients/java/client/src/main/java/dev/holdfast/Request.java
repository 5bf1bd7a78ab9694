package dev.holdfast;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.function.LongFunction;

/**
 * One call, and the rules for its attempts. It must be safe to repeat: a read, a write with an idempotency key, or a write
 * that names the id which it creates or ends. It is not changed once it has been started.
 */
final class Request {
    /** The hedge delay of a request that adds no log entry. */
    static final long READ_HEDGE = 250 * Clock.MILLISECOND;
    /** The hedge delay of a write to a session or a claim. */
    static final long WRITE_HEDGE = Clock.SECOND;

    final String method;
    final String path;
    final Map<String, String> headers = new LinkedHashMap<>();

    /** The delay after which a further attempt starts beside those in flight. */
    long hedge = Clock.NEVER;
    /** The time of the call, or 0 for that of the client. */
    long timeout;

    long pauseMax = Clock.NEVER;
    /** Whether the response is a stream of events. */
    boolean isStream;
    /** Whether an earlier call for the same id may have taken effect. */
    boolean continues;
    /** Whether it goes on after a 401 or a TLS fault, in case a file is replaced meanwhile. */
    boolean isPersistent;
    /** Whether it gives up when a node sheds load, because the caller has a request that is never shed. */
    boolean isOptional;
    /** Whether it frees something, and so is also sent when the client is closed. */
    boolean isCleanUp;

    private final List<String> query = new ArrayList<>();
    private LongFunction<byte[]> body = wait -> null;
    private OptionalLong waitEnd = OptionalLong.empty();

    Request(String method, String path) {
        this.method = method;
        this.path = path;
        if (!isRead()) {
            body(new byte[0]);
        }
    }

    /** Returns the deletion of a session or a claim. The server remembers the id, so a delayed request cannot create it later. */
    static Request deletion(String path) {
        Request request = new Request("DELETE", path).hedged(WRITE_HEDGE);
        request.isCleanUp = true;
        return request;
    }

    Request query(String name, Object value) {
        if (value != null) {
            query.add(name + "=" + Names.percentEncoded(value.toString()));
        }
        return this;
    }

    Request header(String name, String value) {
        if (value != null) {
            if (!Names.isHeaderText(value)
                    || !StandardCharsets.UTF_8.newEncoder().canEncode(value)) {
                throw new IllegalArgumentException("the value for " + name + " is empty, or is not one line of text");
            }
            headers.put(name, value);
        }
        return this;
    }

    Request hedged(long delay) {
        hedge = delay;
        return this;
    }

    Request body(byte[] bytes) {
        body = wait -> bytes;
        return this;
    }

    Request json(Map<String, ?> fields) {
        return header("Content-Type", "application/json").body(Json.write(fields));
    }

    /** Lets a node stay silent until a time. Each attempt asks for the rest of that, and the timeouts count from its end. */
    Request waitingJson(Map<String, ?> fields, long end) {
        json(fields);
        waitEnd = OptionalLong.of(end);
        body = wait -> {
            Map<String, Object> sent = new LinkedHashMap<>(fields);
            sent.put("wait_ms", Clock.millis(wait));
            return Json.write(sent);
        };
        return this;
    }

    /** It is 0 only for a request without a wait, which a node treats differently. */
    long restOfWait() {
        return waitEnd.isPresent() ? Math.max(waitEnd.getAsLong() - Clock.now(), Clock.MILLISECOND) : 0;
    }

    /** Returns the body for an attempt that is sent now, or null. */
    byte[] currentBody() {
        return body.apply(restOfWait());
    }

    String target() {
        return query.isEmpty() ? path : path + "?" + String.join("&", query);
    }

    boolean isRead() {
        return "GET".equals(method);
    }
}
