package dev.holdfast;

import java.util.Arrays;
import java.util.stream.Collectors;
import org.apache.hc.core5.http.ClassicHttpResponse;
import org.apache.hc.core5.http.Header;

/** A response to one attempt. That of an event stream has its open connection instead of a body. */
record Response(ClassicHttpResponse head, byte[] body, long sentAt, Route route, Connection stream) {
    int status() {
        return head.getCode();
    }

    /** Returns all values of a header with commas between them, or an empty string. */
    String header(String name) {
        return Arrays.stream(head.getHeaders(name)).map(Header::getValue).collect(Collectors.joining(","));
    }

    String clusterId() {
        return header("Cluster-Id");
    }

    /** Parses the body. */
    Json json() {
        return Json.parse(body);
    }

    /** Returns the body, which must have a member. */
    Json jsonWith(String member) {
        Json json = json();
        if (!json.get(member).exists()) {
            throw Failure.invalidResponse("the response lacks the member \"" + member + "\"")
                    .toException();
        }
        return json;
    }
}
