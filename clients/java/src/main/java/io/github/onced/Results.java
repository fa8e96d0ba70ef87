package io.github.onced;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.*;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.IOException;
import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;

/** Converts between results and the responses that store them. */
record Results<T>(ObjectMapper mapper, JavaType type) {
    /** These types stand for work that may not have ended, or may have failed. */
    private static final Set<String> NOT_DATA = Set.of("java.util.concurrent.Future", "java.util.concurrent.Callable",
            "java.util.concurrent.CompletionStage", "java.util.concurrent.Flow$Publisher", "java.lang.Runnable",
            "org.reactivestreams.Publisher", "java.util.stream.BaseStream", "java.util.Iterator",
            "java.util.function.Supplier", "java.net.http.HttpResponse", "java.lang.Throwable");

    Results {
        requireData(type.getRawClass());
    }

    static void requireData(Class<?> type) {
        if (type != null) {
            Checks.require(!NOT_DATA.contains(type.getName()),
                    "a " + type.getName() + " is not a result; wait for the outcome, check it, and return plain data");
            requireData(type.getSuperclass());
            List.of(type.getInterfaces()).forEach(Results::requireData);
        }
    }

    /** Returns the response for a result. It never throws, because the work has already happened. */
    ObjectNode encode(T result, Predicate<? super T> declined) {
        ObjectNode response = Json.object().put("status", 200);
        ArrayNode headers = response.putArray("headers");
        headers.addArray().add("Content-Type").add("application/json");
        boolean isDecline = test(declined, result);
        try {
            // Jackson needs a generic type to write the type IDs of its elements.
            ObjectWriter writer = type.hasGenericTypes() ? mapper.writerFor(type) : mapper.writer();
            response.put("body", new String(writer.writeValueAsBytes(result), UTF_8));
            Runnable verify = () -> {
                T copy = decode(response);
                // A user's mapper can change values on purpose, such as a time zone.
                boolean isEqual = mapper != Json.MAPPER || Fingerprint.of(result).equals(Fingerprint.of(copy));
                Checks.require(isEqual && isDecline == test(declined, copy), "JSON changes the result");
            };
            try {
                verify.run();
            } catch (RuntimeException e) {
                // Jackson fills the list or map of a getter. Some beans rely on that, but it breaks a computed one.
                headers.addArray().add("Onced-Getters").add("computed");
                verify.run();
            }
        } catch (Throwable e) {
            Onced.LOG.log(Level.ERROR, "a " + type.toCanonical() + " cannot be replayed; return a record", e);
            response.put("body_omitted", true).remove("body");
            headers.addArray().add("Onced-Types").add("none");
        }
        if (isDecline) {
            headers.addArray().add("Onced-Outcome").add("declined");
        }
        return response;
    }

    private boolean test(Predicate<? super T> declined, T result) {
        try {
            return declined.test(result);
        } catch (Throwable e) {
            Onced.LOG.log(Level.ERROR, "the predicate declined failed, so the result counts as a success", e);
            return false;
        }
    }

    T decode(JsonNode response) {
        try {
            if (response.path("body_omitted").asBoolean()) {
                throw new IOException("the result was too large, could not be encoded, or was erased");
            }
            byte[] body = response.has("body_base64")
                    ? response.get("body_base64").binaryValue() : response.path("body").asText().getBytes(UTF_8);
            ObjectMapper reader = mapper;
            if (response.path("headers").toString().contains("Onced-Getters")) {
                reader = mapper.copy();
                reader.setConfig(reader.getDeserializationConfig().without(MapperFeature.USE_GETTERS_AS_SETTERS));
            }
            return body.length == 0 ? null
                    : reader.readerFor(type).without(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES).readValue(body);
        } catch (IOException | RuntimeException e) {
            throw new OncedException("response_not_kept", Retry.STOP,
                    "the operation is done, but its result is not available as " + type.toCanonical(), e);
        }
    }

    /** Returns a result as its replays will be, or unchanged if they will fail. */
    T asStored(T result, JsonNode response) {
        try {
            return decode(response);
        } catch (OncedException e) {
            Onced.LOG.log(Level.ERROR, "the replays of a result will fail", e);
            return result;
        }
    }
}
