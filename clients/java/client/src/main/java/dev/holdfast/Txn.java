package dev.holdfast;

import java.util.Arrays;
import java.util.Base64;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * A transaction. If all conditions are true it runs one list of operations, and otherwise the other, atomically and in one
 * revision. Conditions and reads see the state before it. It is immutable: each method returns a changed copy.
 */
public final class Txn {
    private final List<Object> conditions;
    private final List<Object> success;
    private final List<Object> failure;

    private Txn(List<Object> conditions, List<Object> success, List<Object> failure) {
        this.conditions = conditions;
        this.success = success;
        this.failure = failure;
    }

    /** Compares a property of a key, on its left, with a given value. */
    public enum Operator {
        /** The two are equal. */
        EQUAL("="),
        /** The two differ. */
        NOT_EQUAL("!="),
        /** The property is less. */
        LESS("<"),
        /** The property is greater. */
        GREATER(">");

        private final String symbol;

        Operator(String symbol) {
            this.symbol = symbol;
        }
    }

    /** A condition of a transaction. */
    public static final class Condition {
        private final Map<String, Object> fields;

        private Condition(Map<String, Object> fields) {
            this.fields = fields;
        }

        /** Compares the revision at which a key was last changed, which is 0 if it does not exist. */
        public static Condition revision(String key, Operator operator, long revision) {
            return new Condition(
                    Map.of("key", key, "target", "mod_revision", "op", operator.symbol, "value", revision));
        }

        /** Compares a key's value byte by byte. It is false if the key does not exist. */
        public static Condition value(String key, Operator operator, String value) {
            return new Condition(Map.of("key", key, "target", "value", "op", operator.symbol, "value", value));
        }
    }

    /** An operation of a transaction. A key can appear once in each list. */
    public static final class Op {
        private final Map<String, Object> fields;

        private Op(String kind, Map<String, Object> fields) {
            this.fields = Map.of(kind, fields);
        }

        /** Writes plain text. */
        public static Op put(String key, String value) {
            return put(key, Names.utf8(value), WriteOptions.defaults().contentType(Item.TEXT));
        }

        /** Writes a value. Of the options, it takes a media type and a session. */
        public static Op put(String key, byte[] value, WriteOptions options) {
            if (Stream.of(options.revision, options.guard, options.message, options.idempotencyKey)
                    .anyMatch(Objects::nonNull)) {
                throw new IllegalArgumentException("a put in a transaction takes only a media type and a session");
            }
            Map<String, Object> fields = new LinkedHashMap<>(
                    Map.of("key", key, "value_base64", Base64.getEncoder().encodeToString(value)));
            fields.put("content_type", options.contentType);
            fields.put("session", options.session == null ? null : options.session.id());
            return new Op("put", fields);
        }

        /** Deletes a key, if it exists. */
        public static Op delete(String key) {
            return new Op("delete", Map.of("key", key));
        }

        /** Reads a key, for {@link TxnResult#item}. */
        public static Op get(String key) {
            return new Op("get", Map.of("key", key));
        }
    }

    /** Returns a transaction with these conditions, which may be none, and without operations. */
    public static Txn when(Condition... conditions) {
        return new Txn(
                Arrays.stream(conditions)
                        .<Object>map(condition -> condition.fields)
                        .toList(),
                List.of(),
                List.of());
    }

    /** Adds operations for the case that all conditions are true. */
    public Txn then(Op... operations) {
        return new Txn(conditions, append(success, operations), failure);
    }

    /** Adds operations for the case that a condition is false. */
    public Txn otherwise(Op... operations) {
        return new Txn(conditions, success, append(failure, operations));
    }

    private static List<Object> append(List<Object> earlier, Op... operations) {
        return Stream.concat(earlier.stream(), Arrays.stream(operations).map(operation -> operation.fields))
                .toList();
    }

    Map<String, Object> fields() {
        return Map.of("compare", conditions, "success", success, "failure", failure);
    }
}
