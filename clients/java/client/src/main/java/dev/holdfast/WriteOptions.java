package dev.holdfast;

import java.util.Objects;
import java.util.function.Consumer;

/** The options of a write. They are immutable: each method returns a changed copy. */
public final class WriteOptions {
    private static final WriteOptions DEFAULTS = new WriteOptions();

    Long revision;
    Guard guard;
    String contentType;
    Session session;
    String message;
    String idempotencyKey;

    private WriteOptions() {}

    /** Returns the options of a write without a condition. */
    public static WriteOptions defaults() {
        return DEFAULTS;
    }

    /** Returns the options of a write that fails with {@link StaleTokenException} unless a lock is still held. */
    public static WriteOptions guardedBy(HeldLock lock) {
        return DEFAULTS.guard(lock.guard());
    }

    /**
     * Writes only if the key was last changed at this revision, or for 0 if it does not exist. Otherwise the write fails with
     * {@link RevisionMismatchException}.
     */
    public WriteOptions ifRevision(long value) {
        return with(copy -> copy.revision = value);
    }

    /** Writes only while the guard holds. Otherwise the write fails with {@link StaleTokenException}. */
    public WriteOptions guard(Guard value) {
        return with(copy -> copy.guard = Objects.requireNonNull(value));
    }

    /** Sets the media type of a put. The default is that of plain text for a string, and of binary data for bytes. */
    public WriteOptions contentType(String value) {
        return with(copy -> copy.contentType = Objects.requireNonNull(value));
    }

    /** Makes a put create a key that is deleted when the session ends. */
    public WriteOptions ephemeral(Session value) {
        return with(copy -> copy.session = Objects.requireNonNull(value));
    }

    /** Records a text with the change, which the key's history shows. */
    public WriteOptions message(String value) {
        return with(copy -> copy.message = Objects.requireNonNull(value));
    }

    /**
     * Replaces the random key of the write. A call with the same key returns the first result and has no second effect, so this
     * is the safe way to retry after {@link Applied#UNKNOWN}.
     */
    public WriteOptions idempotencyKey(String value) {
        return with(copy -> copy.idempotencyKey = Objects.requireNonNull(value));
    }

    /** Fails unless they suit a write that is not a put. */
    WriteOptions withoutValue() {
        if (contentType != null || session != null) {
            throw new IllegalArgumentException("a media type and a session apply only to a put");
        }
        return this;
    }

    Request applyTo(Request request) {
        if (revision != null) {
            request.header(revision == 0 ? "If-None-Match" : "If-Match", revision == 0 ? "*" : "\"" + revision + "\"");
        }
        if (guard != null) {
            guard.applyTo(request);
        }
        return request.header("Content-Type", contentType)
                .header("Idempotency-Key", Objects.requireNonNullElseGet(idempotencyKey, Names::randomId))
                .query("session", session == null ? null : session.id())
                .query("message", message);
    }

    private WriteOptions with(Consumer<WriteOptions> change) {
        WriteOptions copy = new WriteOptions();
        copy.revision = revision;
        copy.guard = guard;
        copy.contentType = contentType;
        copy.session = session;
        copy.message = message;
        copy.idempotencyKey = idempotencyKey;
        change.accept(copy);
        return copy;
    }
}
