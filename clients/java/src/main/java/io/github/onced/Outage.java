package io.github.onced;

import java.net.URI;
import java.util.*;
import java.util.concurrent.*;

/**
 * Decides when a call gives up after {@code no_leader}. That node may be cut off while the others work, so the call
 * ends only when each node has refused it or is down. Probes in the background find out which nodes are down, because a
 * try would wait long for a silent one.
 */
final class Outage {
    private static final int PROBES = 200; // The limit ends the watch of a client that nobody uses.

    final Set<URI> down = ConcurrentHashMap.newKeySet();
    private final Map<URI, CountDownLatch> watches = new ConcurrentHashMap<>(); // Each opens after its first probe.

    /** Reports whether a call ends. The refusals have an entry for each {@code no_leader}. */
    boolean isTotal(Binding binding, List<URI> nodes, List<URI> refusals) throws InterruptedException {
        if (nodes.size() == 1) { // A load balancer can pick another node.
            return refusals.size() >= Binding.SAMPLES;
        }
        var others = new ArrayList<>(nodes);
        others.removeAll(refusals);
        for (var known : others.stream().map(node -> watch(binding, node)).toList()) {
            known.await(3, TimeUnit.SECONDS);
        }
        return down.containsAll(others);
    }

    /** Probes a node until it responds. */
    private CountDownLatch watch(Binding binding, URI node) {
        return watches.computeIfAbsent(node, absent -> {
            var known = new CountDownLatch(1);
            Tasks.POOL.submit(() -> {
                for (int i = 0; i < PROBES && binding.probe(node).cluster().isEmpty(); i++) {
                    down.add(node);
                    known.countDown();
                    Thread.sleep(300);
                }
                down.remove(node);
                known.countDown();
                Thread.sleep(300);
                return watches.remove(node);
            });
            return known;
        });
    }
}
