package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.sun.net.httpserver.HttpExchange;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;

/** Runs failover.json. Its cases are about single calls to the cluster, which the public API does not offer. */
final class FailoverVectors {
    private static final String CLUSTER = "0123456789abcdef0123456789abcdef";
    private static final Key KEY = new Key("k", "", null);

    private FailoverVectors() { }

    static List<DynamicTest> start() {
        return Vectors.start("failover.json", vector -> true, 28, vector -> new Scenario(vector).run());
    }

    private static final class Scenario {
        private final JsonNode vector;
        private final String action;
        private final List<JsonNode> tries = new CopyOnWriteArrayList<>();
        private final List<JsonNode> cancels = new CopyOnWriteArrayList<>();

        Scenario(JsonNode vector) {
            this.vector = vector;
            action = vector.get("call").asText();
        }

        void run() throws IOException {
            try (VectorNodes nodes = new VectorNodes(3, this::serve); Socket down = new Socket()) {
                down.bind(new InetSocketAddress("127.0.0.1", 0)); // It holds a port, but does not listen.
                for (int i = 0; i < vector.path("down").asInt(); i++) {
                    nodes.urls.set(i, "http://127.0.0.1:" + down.getLocalPort());
                }
                List<URI> urls = nodes.urls.stream().map(URI::create).toList();
                Duration timeout = Vectors.duration(vector.path("timeout").asText("15s"));
                var cluster = new Cluster(urls, new Binding(urls, CLUSTER, new Transport(nodes.token, null)), timeout);
                JsonNode result = call(cluster);
                cluster.tasks.close(Duration.ofSeconds(15)); // waits for the cancel
                assertEquals(vector.get("result"), result);
            }
            if (vector.has("calls")) {
                assertEquals(vector.get("calls").asInt(), tries.size(), "calls");
            }
            assertEquals(vector.get("canceled").asBoolean(), !cancels.isEmpty(), "canceled");
            String holder = action.equals("reserve") ? "owner" : "token";
            var holders = Stream.concat(tries.stream(), cancels.stream()).map(body -> body.required(holder));
            assertEquals(1, holders.distinct().count(), "the number of owners or tokens");
        }

        private JsonNode call(Cluster cluster) {
            ObjectNode result = Json.object();
            try {
                if (!action.equals("reserve")) {
                    cluster.call(KEY, action, Json.object().put("token", 7), cluster.timeout);
                    return result;
                }
                Duration lease = Vectors.duration(vector.path("lease").asText("30s"));
                Reply reply = cluster.reserve(KEY, Json.object(), lease);
                return reply.status() == 201 ? result.set("token", reply.json().get("token"))
                        : result.put("replayed", true).set("status", reply.json().at("/response/status"));
            } catch (OncedException e) {
                return result.put("code", e.code());
            }
        }

        private void serve(int address, String call, JsonNode body, HttpExchange exchange)
                throws IOException, InterruptedException {
            JsonNode reply = VectorNodes.ACCEPTED.get(call).deepCopy();
            if (call.equals(action)) {
                tries.add(body);
                JsonNode replies = vector.get("replies");
                JsonNode next = replies.get(Math.min(tries.size(), replies.size()) - 1);
                reply = next.has("status") ? next : Vectors.JSON.readerForUpdating(reply).readValue(next);
            } else if (call.equals("release")) {
                cancels.add(body);
            }
            Thread.sleep(Vectors.duration(reply.path("delay").asText("0s")).toMillis());
            if (!reply.has("drop")) {
                exchange.getResponseHeaders().set("Onced-Cluster", CLUSTER);
                VectorNodes.send(exchange, reply);
            }
        }
    }
}
