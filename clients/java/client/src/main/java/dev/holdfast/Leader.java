package dev.holdfast;

import java.nio.charset.StandardCharsets;
import java.util.Optional;

/** The elected candidate of an election. */
public final class Leader {
    private final long token;
    private final String label;
    private final String value;

    Leader(Json election) {
        token = election.get("leader").get("fencing_token").number();
        label = election.get("leader").get("label").text();
        Json published = election.get("published");
        value = published.exists() ? new String(Item.valueOf(published), StandardCharsets.UTF_8) : null;
    }

    /** Returns the fencing token, which is larger than that of every earlier leader. */
    public long token() {
        return token;
    }

    /** Returns the candidate's label, or an empty string. */
    public String label() {
        return label;
    }

    /** Returns the value that the leader has published. */
    public Optional<String> value() {
        return Optional.ofNullable(value);
    }

    @Override
    public String toString() {
        return label + " with the token " + token;
    }
}
