package dev.holdfast.spring;

import dev.holdfast.HoldfastException;
import org.springframework.boot.diagnostics.AbstractFailureAnalyzer;
import org.springframework.boot.diagnostics.FailureAnalysis;

/** Shows the cause of a failed start without a stack trace. */
final class StartFailureAnalyzer extends AbstractFailureAnalyzer<HoldfastStartException> {
    @Override
    protected FailureAnalysis analyze(Throwable failure, HoldfastStartException cause) {
        String code = cause.getCause() instanceof HoldfastException known ? known.code() : "";
        String action = switch (code) {
            case "config-unusable" ->
                "Import the config, and roll out a release if holdfast.config.released is set. "
                        + "With spring.config.import=optional:holdfast:PREFIX, the application also starts without.";
            case "forbidden" ->
                "Give the application's credential the missing right, or connect in the way that the description asks for.";
            case "unauthenticated" -> "Mount the cluster's volume, or set holdfast.token-file or a client certificate.";
            case "namespace-not-found" -> "Create the namespace, or correct holdfast.namespace.";
            case "unavailable" -> "Check holdfast.endpoint and holdfast.ca-file, and that the cluster runs.";
            default ->
                "Correct what the description names. Each setting is a property, such as holdfast.endpoint, or a variable.";
        };
        return new FailureAnalysis(cause.getMessage(), action, cause);
    }
}
