package io.github.onced;

import java.net.URI;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;

/**
 * Decides when a call gives up before its deadline. Probes in the background find out which nodes are down, because a
 * try would wait long for a silent one.
 *
 * <p>A node without a leader may be cut off while the others work, so its refusal ends a call only when each node has
 * refused it or is down.
 *
 * <p>If all nodes have been down for longer than a reserve would wait for them, it tries each one once, and skips the
 * silent ones. Only the first probe of a node is short. The later ones have as much time as a try, so that slow
 * connections cannot keep a working node down.
 */
final class Outage {
    private static final Duration WATCH_TIME = Duration.ofMinutes(10); // after which an unneeded watch ends
    // This is the time for a restart. Without it, a job with a short timeout would lose all its calls in that time.
    private static final Duration MIN_OUTAGE = Duration.ofSeconds(8);
    private static final Duration SILENCE = Duration.ofSeconds(1); // of a probe that has timed out

    /** The time at which the first failed probe of each node that is down was sent, in nanoseconds. */
    final Map<URI, Long> down = new ConcurrentHashMap<>();
    final Set<URI> silent = ConcurrentHashMap.newKeySet();
    private final Map<URI, CountDownLatch> watches = new ConcurrentHashMap<>(); // Each opens after its first probe.
    private final Binding binding;
    private final List<URI> nodes;
    private final Tasks tasks;
    private volatile Deadline needed;

    Outage(Binding binding, List<URI> nodes, Tasks tasks) {
        this.binding = binding;
        this.nodes = nodes;
        this.tasks = tasks;
    }

    /** Reports whether a call ends. The refusals have an entry for each {@code no_leader}. */
    boolean isTotal(List<URI> refusals) throws InterruptedException {
        if (nodes.size() == 1) { // A load balancer can pick another node.
            return refusals.size() >= Binding.SAMPLES;
        }
        var others = new ArrayList<>(nodes);
        others.removeAll(refusals);
        for (var known : others.stream().map(this::watch).toList()) {
            known.await(3, TimeUnit.SECONDS);
        }
        return down.keySet().containsAll(others);
    }

    /** Reports whether all nodes have been down for nearly this long. The probes begin a moment after an outage. */
    boolean hasLasted(Duration limit) {
        long now = System.nanoTime();
        double least = Math.max(limit.toNanos() * 0.85, MIN_OUTAGE.toNanos());
        return nodes.stream().allMatch(node -> now - down.getOrDefault(node, now) > least);
    }

    void watchAll() {
        nodes.forEach(this::watch);
    }

    /** Probes a node until it responds. */
    private CountDownLatch watch(URI node) {
        needed = Deadline.after(WATCH_TIME);
        return watches.computeIfAbsent(node, absent -> {
            var known = new CountDownLatch(1);
            Tasks.POOL.submit(() -> {
                long began = System.nanoTime();
                while (!needed.hasPassed() && !tasks.isClosed() && fails(node)) {
                    down.putIfAbsent(node, began);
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

    private boolean fails(URI node) throws InterruptedException {
        Deadline soon = Deadline.after(SILENCE);
        Reply reply = down.containsKey(node) ? binding.probe(node, Cluster.TRY_MILLIS) : binding.probe(node);
        boolean fails = reply.cluster().isEmpty();
        if (fails && soon.hasPassed()) {
            silent.add(node);
        } else {
            silent.remove(node);
        }
        return fails;
    }
}
