package io.github.onced;

import java.lang.System.Logger.Level;
import java.net.URI;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.stream.Stream;

/** Ties a client to one cluster, because another one would run its keys again. The rules are in docs/clients.md. */
final class Binding {
    private static final int SAMPLES = 8; // of an address, which can be a load balancer with a stray node
    private static final Duration SILENCE = Duration.ofSeconds(2);
    private static final String ID = "[0-9a-f]{32}";

    private final List<URI> nodes;
    private final Transport transport;
    private final Tasks tasks;
    private final boolean pinned;
    private final ReentrantLock surveying = new ReentrantLock();
    private volatile String cluster; // empty until it is chosen
    private volatile long lastHeard = System.nanoTime();
    private Deadline nextSurvey = Deadline.after(Duration.ZERO);

    private record Sighting(URI node, String cluster, int members) { }

    Binding(List<URI> nodes, String pin, Transport transport, Tasks tasks) {
        pinned = !pin.isEmpty();
        Checks.require(!pinned || pin.matches(ID), "the cluster ID must be the 32 digits that onced status shows");
        this.nodes = nodes;
        this.transport = transport;
        this.tasks = tasks;
        cluster = pin;
    }

    /** Returns the ID of the cluster, which the first call chooses. */
    String cluster(Deadline deadline) throws InterruptedException {
        Map<URI, String> notes = new ConcurrentHashMap<>();
        while (cluster.isEmpty()) {
            List<Sighting> seen = survey(node -> () -> sample(node, notes));
            List<String> found = clusters(seen, one -> hasMajority(seen, one));
            found = found.isEmpty() ? clusters(seen, one -> one.members() >= nodes.size()) : found;
            if (found.size() == 1) {
                replace("", found.get(0));
            } else if (seen.isEmpty() && !deadline.hasPassed()) {
                Thread.sleep(250);
            } else {
                throw OncedException.unavailable("cannot tell which cluster to use: " + notes
                        + "; correct the list of nodes, start the missing nodes, or set the cluster ID", null);
            }
        }
        return cluster;
    }

    /** Notes the cluster of a reply. It switches to a restored cluster if the current one stays silent. */
    void observe(Reply reply) throws InterruptedException {
        String current = cluster;
        if (reply.cluster().equals(current)) {
            lastHeard = System.nanoTime();
        } else if (!pinned && descends(reply.cluster(), current) && surveying.tryLock()) {
            try {
                if (nextSurvey.hasPassed()) {
                    follow(current);
                }
            } finally {
                surveying.unlock();
            }
        }
    }

    /** Makes a call that every node refuses. The node names its cluster, and closes the connection. */
    Reply probe(URI node) throws InterruptedException {
        return transport.send(node, "unknown", new Key("-", "", null), "renew", "{}", SILENCE.toMillis());
    }

    private List<Sighting> sample(URI node, Map<URI, String> notes) throws InterruptedException {
        List<Sighting> seen = new ArrayList<>();
        for (int i = 0; i < SAMPLES && (i == 0 || !seen.isEmpty()); i++) {
            Reply reply = probe(node);
            notes.put(node, reply.cluster().isEmpty() ? reply.detail() : "cluster " + reply.cluster());
            if (reply.members() > 0 && !reply.cluster().isEmpty()) {
                seen.add(new Sighting(node, reply.cluster(), reply.members()));
                if (reply.members() > 1) {
                    return List.of(seen.get(seen.size() - 1));
                }
            }
        }
        return seen;
    }

    private void follow(String current) throws InterruptedException {
        long before = lastHeard;
        Deadline end = Deadline.after(SILENCE);
        List<Sighting> seen = survey(node -> () -> {
            List<Sighting> successors = new ArrayList<>();
            for (int i = 0; lastHeard == before && (!end.hasPassed() || i < SAMPLES && !successors.isEmpty()); i++) {
                Reply reply = probe(node);
                if (reply.cluster().equals(current)) {
                    lastHeard = System.nanoTime();
                } else if (reply.members() > 0 && descends(reply.cluster(), current)) {
                    successors.add(new Sighting(node, reply.cluster(), reply.members()));
                }
                Thread.sleep(SILENCE.toMillis() / (2 * SAMPLES));
            }
            return successors;
        });
        List<String> found = clusters(seen, one -> true);
        found = found.size() > 1 ? clusters(seen, one -> hasMajority(seen, one)) : found;
        if (lastHeard != before) { // Without a pause, probes could take all of the cluster's turns at a load balancer.
            nextSurvey = Deadline.after(Duration.ofSeconds(5));
        } else if (found.size() == 1) {
            replace(current, found.get(0));
            Onced.LOG.log(Level.WARNING, "the cluster " + current + " no longer responds; switching to " + cluster);
        }
    }

    private synchronized void replace(String expected, String next) {
        cluster = cluster.equals(expected) ? next : cluster;
    }

    private List<Sighting> survey(Function<URI, Callable<List<Sighting>>> task) throws InterruptedException {
        List<Sighting> seen = new ArrayList<>();
        for (var result : tasks.pool.invokeAll(nodes.stream().map(task).toList())) {
            try {
                seen.addAll(result.get());
            } catch (ExecutionException e) {
                throw OncedException.unavailable("asking a node for its cluster failed", e.getCause());
            }
        }
        return seen;
    }

    private boolean hasMajority(List<Sighting> seen, Sighting one) {
        var addresses = seen.stream().filter(other -> other.cluster().equals(one.cluster())).map(Sighting::node);
        return 2 * addresses.distinct().count() > nodes.size();
    }

    private static List<String> clusters(List<Sighting> seen, Predicate<Sighting> test) {
        return seen.stream().filter(test).map(Sighting::cluster).distinct().toList();
    }

    /** Reports whether a cluster comes from an old one. Each restore drops 8 digits of the ID, and appends new ones. */
    private static boolean descends(String id, String old) {
        return old.matches(ID) && Stream.of(8, 16, 24).anyMatch(shift -> id.startsWith(old.substring(shift)));
    }
}
