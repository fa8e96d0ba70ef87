package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.net.httpserver.HttpExchange;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.DynamicTest;

/** Runs clusters.json through the public API. */
final class ClusterVectors {
    private static final JsonNode IDS = Vectors.read("clusters.json").get("ids");
    /** A call that must fail gets one try for each address, and these. The library switches clusters between tries. */
    private static final int MORE_TRIES = 2;

    private ClusterVectors() { }

    static List<DynamicTest> start() {
        return Vectors.start("clusters.json", ClusterVectors::applies, 28, vector -> new Scenario().run(vector));
    }

    /** The library requires nodes that check Onced-Cluster. */
    private static boolean applies(JsonNode vector) {
        return Collections.disjoint(vector.findValuesAsText("kind"), List.of("old", "mute"));
    }

    private static final class Scenario {
        private final Set<String> accepted = ConcurrentHashMap.newKeySet();
        private final Map<Integer, Integer> turns = new HashMap<>();
        private JsonNode addresses; // null after the last step
        private final AtomicInteger triesLeft = new AtomicInteger();
        private volatile Thread caller;
        private volatile boolean probed;

        void run(JsonNode vector) throws Exception {
            try (VectorNodes nodes = new VectorNodes(vector.at("/steps/0/nodes").size(), this::serve);
                    Onced onced = new Onced.Builder(Map.of(), Duration.ofSeconds(15)).token(nodes.token)
                            .nodes(nodes.urls.toArray(String[]::new))
                            .clusterId(IDS.path(vector.path("cluster_id").asText()).asText()).build()) {
                try {
                    for (JsonNode step : vector.get("steps")) {
                        become(step.get("nodes"));
                        String cluster = step.get("cluster").textValue();
                        int tries = cluster == null ? nodes.urls.size() + MORE_TRIES : Integer.MAX_VALUE;
                        tries += step.has("no_probes") ? MORE_TRIES : 0; // A probe would need time to arrive.
                        String outcome = call(onced, tries);
                        assertEquals(cluster == null ? Set.of() : Set.of(cluster), accepted, step.toString());
                        assertEquals(cluster == null ? "unavailable" : "done", outcome, step.toString());
                        assertFalse(probed && step.has("no_probes"), step.toString());
                    }
                } finally {
                    become(null);
                }
            }
        }

        /** Returns the result or the code of a call. The call is interrupted after this number of tries. */
        private String call(Onced onced, int tries) throws Exception {
            var outcome = new FutureTask<>(() -> {
                try {
                    return onced.once("k", String.class).run(attempt -> "ran");
                } catch (OncedException e) {
                    return e.code();
                }
            });
            triesLeft.set(tries);
            caller = new Thread(outcome);
            caller.start();
            return outcome.get();
        }

        private synchronized void become(JsonNode next) {
            addresses = next;
            turns.clear();
            accepted.clear();
            probed = false;
        }

        private synchronized void serve(int address, String call, JsonNode body, HttpExchange exchange)
                throws IOException {
            if (call.equals("release")) { // The cancel of an interrupted call must not reach into the next step.
                ObjectNode refusal = Json.object().put("status", 403);
                refusal.putObject("body").put("code", "forbidden").put("retry", "fix");
                VectorNodes.send(exchange, refusal);
                return;
            }
            // If no address has a node, a new client never gets past its probes, so they count as tries.
            boolean allDown = addresses != null && addresses.valueStream().allMatch(JsonNode::isEmpty);
            if ((call.equals("reserve") || allDown) && triesLeft.decrementAndGet() == 0) {
                caller.interrupt();
            }
            String named = exchange.getRequestHeaders().getFirst("Onced-Cluster");
            probed |= "unknown".equals(named);
            if (addresses != null && !addresses.get(address).isEmpty()) {
                JsonNode nodes = addresses.get(address);
                int turn = turns.merge(address, 1, Integer::sum) - 1;
                VectorNodes.send(exchange, reply(nodes.get(turn % nodes.size()), call, named));
            }
        }

        private JsonNode reply(JsonNode node, String call, String named) {
            String id = IDS.path(node.get("cluster").asText()).asText();
            String kind = node.path("kind").asText();
            ObjectNode reply = Json.object().put("status", 503);
            ObjectNode problem = reply.putObject("body").put("code", "unavailable");
            if (!kind.equals("stripped") && !kind.equals("keys")) {
                var headers = reply.putArray("headers");
                headers.addArray().add("Onced-Cluster").add(id);
                headers.addArray().add("Onced-Members").add(node.get("members"));
            }
            if (named != null && !named.equals(id)) {
                problem.putObject("cluster").put("id", id).set("members", node.get("members"));
            } else if (!kind.equals("unready")) {
                reply.setAll((ObjectNode) VectorNodes.ACCEPTED.get(call));
                if (call.equals("reserve")) { // After a replay, the client makes no other calls.
                    reply.put("status", 200).putObject("body").put("outcome", "replayed").put("replayed", true)
                            .putObject("response").put("status", 200).put("body", "\"done\"");
                    accepted.add(node.get("cluster").asText());
                }
            }
            return reply;
        }
    }
}
