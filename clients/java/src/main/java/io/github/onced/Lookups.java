package io.github.onced;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.*;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/** Runs the user's lookups. Anything but a clear answer is "unknown". The node decides whether an answer counts. */
record Lookups<T>(Cluster cluster, Call.Options<T> options) {
    /** Answers a question about the key. A failure is only logged, because the node asks again. */
    void settleKey(JsonNode question) {
        ObjectNode answer = Json.object().set("token", question.get("token"));
        try {
            Optional<T> found = ask(options.lookup(), question);
            found.ifPresent(result -> answer.set("response", encode(result)));
            answer.put("outcome", found.isPresent() ? "executed" : "not_executed");
        } catch (Exception e) {
            answer.put("outcome", failed(e));
        }
        try {
            cluster.call(options.key(), "answer", answer, cluster.timeout);
        } catch (OncedException e) {
            Onced.LOG.log(e.is("stale_token") ? Level.DEBUG : Level.WARNING, "storing a lookup's answer failed: " + e);
        }
    }

    /** Returns the answer to a question about the order, for the next reserve. */
    ObjectNode answerOrder(JsonNode question) {
        ObjectNode answer = Json.object().set("token", question.get("token"));
        try {
            return answer.put("status", ask(options.orderLookup(), question).name().toLowerCase(Locale.ROOT));
        } catch (Exception e) {
            return answer.put("status", failed(e));
        }
    }

    private <A> A ask(Call.Lookup<A> lookup, JsonNode question) throws Exception {
        Duration within = Duration.parse("PT" + question.path("within").asText()); // 1 to 10 seconds, as in "2.5s"
        A answer = lookup.find(new Question(options.key().name(), options.key().account(), within));
        return Objects.requireNonNull(answer, "the lookup returned null");
    }

    private ObjectNode encode(T result) {
        Results.requireData(result.getClass());
        ObjectNode response = options.results().encode(result, options.declined());
        JsonNode json = Json.parse(response.path("body").asText());
        boolean isEmpty = isBlank(json)
                || Stream.of("data", "rows").map(json::path).anyMatch(list -> list.isArray() && list.isEmpty());
        Checks.require(!isEmpty, "the lookup's result is blank or cannot be stored, so it settles nothing");
        return response;
    }

    /** Reports whether a value has only defaults, as when a lenient mapper has read the body of an error. */
    private static boolean isBlank(JsonNode json) {
        return switch (json.getNodeType()) {
            case STRING -> json.asText().isEmpty();
            case NUMBER, BOOLEAN -> json.asDouble() == 0;
            default -> StreamSupport.stream(json.spliterator(), false).allMatch(Lookups::isBlank);
        };
    }

    private String failed(Exception error) {
        Onced.LOG.log(Level.ERROR, "a lookup for the key " + options.key().name() + " failed", error);
        if (error instanceof InterruptedException) {
            Thread.currentThread().interrupt();
        }
        return "unknown";
    }
}
