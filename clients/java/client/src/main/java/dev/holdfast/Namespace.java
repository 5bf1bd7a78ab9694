package dev.holdfast;

import java.util.Arrays;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Builds the paths of a namespace's resources. */
record Namespace(String name) {
    Namespace {
        Names.segment(name);
    }

    String path(String... segments) {
        return "/v1/namespaces/"
                + Stream.concat(Stream.of(name), Arrays.stream(segments))
                        .map(Names::segment)
                        .collect(Collectors.joining("/"));
    }

    String keyPath(String key) {
        return path(("config/" + key).split("/", -1));
    }
}
