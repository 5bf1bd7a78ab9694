package dev.holdfast;

import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The clusters to which the client must not return, because one that it has used replaced them (C1). */
final class ReplacedClusters {
    private static final int IDS_MAX = 16;
    private static final Pattern ID = Pattern.compile("[A-Za-z0-9_.-]{1,64}");

    /** The newest comes first. */
    private volatile List<String> ids = List.of();

    synchronized void learn(String cluster, String predecessors) {
        if (!cluster.isEmpty() && !predecessors.isEmpty() && !contains(cluster)) {
            ids = Stream.concat(Arrays.stream(predecessors.split(",")).map(String::strip), ids.stream())
                    .filter(id -> !id.equals(cluster) && ID.matcher(id).matches())
                    .distinct()
                    .limit(IDS_MAX)
                    .toList();
        }
    }

    boolean contains(String cluster) {
        return ids.contains(cluster);
    }

    String header() {
        return String.join(", ", ids);
    }
}
