package io.github.onced;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Tests new keys that are turned away, or that find all nodes down. */
@Timeout(60)
class OutageTest {
    private static final String CLUSTER = "0123456789abcdef0123456789abcdef";

    private final List<Integer> tries = new CopyOnWriteArrayList<>();
    private final List<Integer> completes = new CopyOnWriteArrayList<>();
    private volatile List<Integer> down = List.of();

    @Test
    void nodesThatAreDownGetNoTryUntilTheyAreBack() throws IOException {
        down = List.of(1, 2);
        try (var nodes = start(3, "no_leader", Integer.MAX_VALUE); var onced = connect(nodes)) {
            assertRefused(onced);
            assertRefused(onced);
            assertEquals(List.of(0, 0), tries);
            down = List.of();
            while (!Thread.currentThread().isInterrupted()) {
                try {
                    assertEquals(7, run(onced));
                    return;
                } catch (OncedException e) {
                    assertEquals("unavailable", e.code());
                }
            }
        }
    }

    @Test
    void theCompleteFollowsItsReservePastANodeThatIsDown() throws IOException {
        down = List.of(1);
        try (var nodes = start(3, "no_leader", Integer.MAX_VALUE); var onced = connect(nodes)) {
            assertEquals(7, run(onced));
            assertEquals(List.of(2), completes);
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {CLUSTER, ""})
    void aLongOutageRefusesNewKeysAtOnce(String pin) throws IOException {
        down = List.of(0, 1, 2);
        try (var nodes = start(3, "", 0); var onced = new Onced.Builder(Map.of(), Duration.ofSeconds(2))
                .nodes(nodes.urls.toArray(String[]::new)).token(nodes.token).clusterId(pin).build()) {
            long first = System.nanoTime();
            long began;
            do { // The class has a time limit.
                began = System.nanoTime();
                assertRefused(onced);
            } while (System.nanoTime() - began > 1_900_000_000);
            assertTrue(began - first > 7_900_000_000L, "a restart would not be bridged");
            down = List.of();
            if (!pin.isEmpty()) {
                assertEquals(7, run(onced));
            }
        }
    }

    @Test
    void aSlowNodeIsFoundAfterALongOutage() throws IOException, InterruptedException {
        down = List.of(0);
        try (var nodes = new VectorNodes(1, (address, call, body, exchange) -> {
            if (down.isEmpty()) {
                Thread.sleep(call.equals("renew") ? 2200 : 0); // Probes need new connections.
                exchange.getResponseHeaders().set("Onced-Cluster", CLUSTER);
                VectorNodes.send(exchange, VectorNodes.ACCEPTED.get(call));
            }
        })) {
            var urls = List.of(URI.create(nodes.urls.get(0)));
            var outage = new Outage(new Binding(urls, CLUSTER, new Transport(nodes.token, null)), urls, new Tasks());
            outage.watchAll();
            while (outage.down.isEmpty()) { // The class has a time limit.
                Thread.sleep(10);
            }
            down = List.of();
            while (!outage.down.isEmpty()) {
                assertEquals(Set.of(), outage.silent);
                Thread.sleep(10);
            }
        }
    }

    @Test
    void aLoadBalancerGetsEightTries() throws IOException {
        try (var nodes = start(1, "no_leader", 8 + 7); var onced = connect(nodes)) {
            assertRefused(onced);
            assertEquals(7, run(onced));
        }
    }

    @Test
    void onlyANestedCallKeepsTrying() throws IOException {
        try (var nodes = start(1, "overload", 2); var onced = connect(nodes)) {
            onced.once("earlier", Integer.class).run(attempt -> 1);
            assertRefused(onced);
            assertEquals(7, onced.once("outer", Integer.class).run(attempt -> run(onced)));
        }
    }

    @Test
    void aReplayWithHiddenValuesNeedsNoRead() throws IOException {
        try (var nodes = new VectorNodes(1, (address, call, body, exchange) -> {
            var reply = Json.object().put("status", call.equals("reserve") ? 200 : 503);
            reply.putObject("body").put("outcome", "replayed").put("replayed", true).put("owner", "first")
                    .putObject("response").put("status", 200).put("body", "7");
            exchange.getResponseHeaders().set("Onced-Cluster", CLUSTER);
            VectorNodes.send(exchange, reply);
        }); var onced = connect(nodes)) {
            var request = new HiddenValuesTest.Payout(100, "DE01");
            assertEquals(7, onced.once("paid", Integer.class).request(request).run(attempt -> 8));
        }
    }

    private static int run(Onced onced) {
        return onced.once("new", Integer.class).run(attempt -> 7);
    }

    private static void assertRefused(Onced onced) {
        assertEquals("unavailable", assertThrows(OncedException.class, () -> run(onced)).code());
    }

    private static Onced connect(VectorNodes nodes) {
        return Onced.builder().nodes(nodes.urls.toArray(String[]::new)).token(nodes.token).clusterId(CLUSTER).build();
    }

    /** The first address refuses the key "new" a number of times. */
    private VectorNodes start(int count, String reason, int refusals) throws IOException {
        var refusal = Json.object().put("status", 503);
        refusal.putObject("body").put("code", "unavailable").put("refused", reason);
        return new VectorNodes(count, (address, call, body, exchange) -> {
            boolean isTry = exchange.getRequestURI().getPath().endsWith("/new/reserve");
            if (isTry) {
                tries.add(address);
            }
            if (call.equals("complete")) {
                completes.add(address);
            }
            if (!down.contains(address)) {
                boolean refuses = isTry && address == 0 && tries.size() <= refusals;
                exchange.getResponseHeaders().set("Onced-Cluster", CLUSTER);
                VectorNodes.send(exchange, refuses ? refusal : VectorNodes.ACCEPTED.get(call));
            }
        });
    }
}
