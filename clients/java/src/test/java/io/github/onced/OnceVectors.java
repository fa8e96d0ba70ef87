package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.fail;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.UUID;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.function.Executable;

/** Runs the vectors for once through the public API, against a real node. */
final class OnceVectors {
    /** These members of a call stand for features that the library does not have. */
    private static final List<String> MISSING = List.of("steps", "on_lapse", "labels", "once_per", "one_at_a_time");
    private static final long PAUSE_MILLIS = Vectors.read("operations.json").get("pause_ms").asLong();
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    private static final Onced ONCED = TestNode.shared().client().build();

    private OnceVectors() { }

    static List<DynamicTest> start() {
        return Stream.of(start("operations.json", 18), start("guards.json", 1), start("requests.json", 20),
                start("orders.json", 32), startAccounts()).flatMap(List::stream).toList();
    }

    private static List<DynamicTest> startAccounts() {
        return Vectors.start("accounts.json", vector -> true, 9, vector -> {
            String key = UUID.randomUUID().toString();
            ONCED.once(key, String.class).account(vector.get("account").asText()).run(attempt -> "done");
            assertEquals(vector.get("tenant"), record(key, vector.get("tenant").asText()).get("tenant"));
        });
    }

    private static List<DynamicTest> start(String file, int atLeast) {
        return Vectors.start(file, OnceVectors::applies, atLeast, vector -> {
            String prefix = UUID.randomUUID().toString();
            for (JsonNode call : vector.get("calls")) {
                new Invocation(prefix, call).check();
            }
        });
    }

    private static boolean applies(JsonNode vector) {
        if (vector.at("/calls/0/lookup/throws").asText().equals("not_executed")) {
            return false; // In Java, only an empty optional means "not found".
        }
        return vector.path("only").asText("node").equals("node") && vector.get("calls").valueStream()
                .noneMatch(call -> MISSING.stream().anyMatch(name -> call.has(name) || call.path("during").has(name)));
    }

    /** Returns a record, with its response in the format of requests.json. */
    private static JsonNode record(String key, String tenant) throws Exception {
        var request = HttpRequest.newBuilder(URI.create(TestNode.shared().url() + "/v1/keys/" + key));
        var reply = HTTP.send(request.header("Onced-Tenant", tenant).build(), HttpResponse.BodyHandlers.ofString());
        assertEquals(200, reply.statusCode(), reply.body());
        ObjectNode record = (ObjectNode) Vectors.JSON.readTree(reply.body());
        JsonNode stored = record.get("response");
        Map<String, String> headers = new TreeMap<>(String.CASE_INSENSITIVE_ORDER);
        stored.get("headers").forEach(line -> headers.put(line.get(0).asText(), line.get(1).asText()));
        record.putObject("response").put("status", stored.get("status").asInt())
                .put("type", headers.get("Content-Type")).put("outcome", headers.get("Onced-Outcome"))
                .set("json", Vectors.JSON.readTree(stored.get("body").asText()));
        return record;
    }

    /** Returns JSON as the maps, lists, and numbers that an application would have. */
    private static Object value(JsonNode json) {
        return Vectors.JSON.convertValue(json, Object.class);
    }

    private static Object act(JsonNode action) {
        return switch (action.path("throws").asText()) {
            case "failure" -> throw new IllegalStateException("failure");
            case "not_executed" -> throw new NotExecutedException("not_executed");
            default -> value(action.get("returns"));
        };
    }

    /** One call of a case. The prefix is the key of the case. */
    private static final class Invocation {
        private final String prefix;
        private final JsonNode spec;
        private final String key;
        private final List<String> runs = new ArrayList<>();
        private final Set<String> asks = new LinkedHashSet<>();
        private final List<Executable> checks = new ArrayList<>(); // They run where the library cannot catch them.

        Invocation(String prefix, JsonNode spec) {
            this.prefix = prefix;
            this.spec = spec;
            key = prefix + spec.path("key").asText();
        }

        void check() throws Exception {
            if (spec.has("pause")) {
                Thread.sleep(PAUSE_MILLIS);
            }
            assertEquals(spec.get("expect"), outcome(), spec.toString());
            assertEquals(value(spec.get("runs")), runs, "runs");
            assertEquals(value(spec.get("asks")), List.copyOf(asks), "asks");
            assertAll(checks);
            if (spec.has("record")) {
                JsonNode record = record(key, "default");
                spec.get("record").forEachEntry((name, want) -> assertEquals(want, record.get(name), name));
            }
        }

        /** Makes the call, and returns its outcome in the format of expect. */
        private JsonNode outcome() throws Exception {
            ObjectNode got = Json.object();
            try {
                return got.set("result", Vectors.JSON.valueToTree(prepare().run(this::work)));
            } catch (OncedException e) {
                got.put("error", e.code());
                if (spec.get("expect").has("retry")) {
                    got.put("retry", e.retry().name().toLowerCase(Locale.ROOT));
                }
            } catch (IllegalArgumentException | IllegalStateException | NotExecutedException e) {
                got.put("error", e.getMessage());
            }
            return spec.at("/expect/error").asText().equals("any") ? got.put("error", "any") : got;
        }

        private Call<Object> prepare() {
            Call<Object> call = ONCED.once(key, Object.class);
            spec.forEachEntry((name, option) -> {
                switch (name) {
                    case "request" -> call.request(value(option));
                    case "account" -> call.account(option.asText());
                    case "scope" -> call.scope(option.asText());
                    case "timeout" -> call.timeout(Vectors.duration(option.asText()));
                    case "lookup" -> call.lookup(this::lookUpKey);
                    case "pays" -> call.pays(order(option), this::lookUpOrder);
                    case "declined" -> call.declined(result ->
                            Objects.equals(result, option.has("throws") ? act(option) : value(option.get("equals"))));
                    case "key", "pause", "during", "does", "expect", "runs", "asks", "record" -> { }
                    default -> fail("the call has the unknown member " + name);
                }
            });
            return call;
        }

        private Order order(JsonNode pays) {
            JsonNode parts = pays.path("order");
            Order order = parts.isArray() ? Order.of(parts.valueStream().map(JsonNode::asText).toArray(String[]::new))
                    : Order.of(parts.asText(prefix));
            order = pays.has("name") ? order.withName(prefix + pays.get("name").asText()) : order;
            return pays.path("proof").asBoolean() ? order.withProof() : order;
        }

        private Object work(Attempt attempt) throws Exception {
            runs.add("operation");
            checks.add(() -> assertEquals(key, attempt.key()));
            if (spec.has("during")) {
                new Invocation(prefix, spec.get("during")).check();
            }
            return act(spec.get("does"));
        }

        private Optional<Object> lookUpKey(Question question) {
            note("operation", question);
            JsonNode action = spec.get("lookup");
            return action.has("returns_nothing") ? null : Optional.ofNullable(act(action));
        }

        private OrderStatus lookUpOrder(Question question) {
            note("order", question);
            String status = (String) act(spec.at("/pays/lookup"));
            return Stream.of(OrderStatus.values()).filter(one -> one.name().equalsIgnoreCase(status))
                    .findAny().orElse(null);
        }

        private void note(String lookup, Question question) {
            asks.add(lookup);
            checks.add(() -> assertEquals(key, question.key()));
            checks.add(() -> assertEquals(spec.path("account").textValue(), question.account()));
        }
    }
}
