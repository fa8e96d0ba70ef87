package io.github.onced;

import java.lang.System.Logger.Level;
import java.net.URI;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.stream.Stream;

/** Ties a client to one cluster, because another one would run its keys again. The rules are in docs/clients.md. */
final class Binding {
    static final int SAMPLES = 8; // of an address, which can be a load balancer with a stray node
    private static final Duration SILENCE = Duration.ofSeconds(2);

    private final List<URI> nodes;
    private final Transport transport;
    private final boolean pinned;
    private volatile String cluster; // empty until it is chosen
    private volatile long lastHeard = System.nanoTime();
    private volatile Deadline nextSurvey = Deadline.after(Duration.ZERO);

    private record Sighting(URI node, String cluster, int members) { }

    Binding(List<URI> nodes, String pin, Transport transport) {
        pinned = !pin.isEmpty();
        Checks.require(!pinned || pin.matches("[0-9a-f]{32}"), "the cluster ID is invalid; copy it from onced status");
        this.nodes = nodes;
        this.transport = transport;
        cluster = pin;
    }

    /** Chooses the cluster, unless there already is one. It runs unreachable whenever no node has responded. */
    void choose(Deadline deadline, Runnable unreachable) throws InterruptedException {
        Map<URI, String> notes = new ConcurrentHashMap<>();
        while (cluster.isEmpty()) {
            List<Sighting> seen = survey(node -> () -> sample(node, notes));
            List<String> found = clusters(seen, one -> hasMajority(seen, one));
            found = found.isEmpty() ? clusters(seen, one -> one.members() >= nodes.size()) : found;
            if (found.size() == 1) {
                replace("", found.get(0));
            } else if (seen.isEmpty() && !deadline.hasPassed()) {
                unreachable.run();
                Thread.sleep(250);
            } else {
                throw OncedException.unavailable("cannot tell which cluster to use: " + notes
                        + "; correct the list of nodes, start the missing nodes, or set the cluster ID", null);
            }
        }
    }

    /** Sends a request to a node. A reply of another cluster is a failure, but can reveal a restore. */
    Reply send(URI node, Key key, String action, String body, long millis) throws InterruptedException {
        String current = cluster;
        Reply reply = transport.send(node, current, key, action, body, millis);
        if (reply.cluster().isEmpty()) { // A proxy can remove the headers of responses.
            return !reply.accepts(action) || probe(node).cluster().equals(current) ? reply
                    : Reply.failed("the node does not name its cluster; it must have version 1.3.0 or later", false);
        } else if (reply.cluster().equals(current)) {
            lastHeard = System.nanoTime();
            return reply;
        } else if (!pinned && descends(reply.cluster(), current) && nextSurvey.hasPassed()) {
            // Without a pause, probes could take all of the cluster's turns at a load balancer.
            nextSurvey = Deadline.after(Duration.ofSeconds(5));
            follow(current);
        }
        String detail = "the node is in cluster " + reply.cluster() + ", but this client uses " + current
                + "; if this persists, correct the nodes or the cluster ID, and restart";
        return new Reply(0, Json.object(), reply.cluster(), 0, detail, reply.hadNoEffect());
    }

    /** Makes a call that every node refuses. The node names its cluster, and closes the connection. */
    Reply probe(URI node) throws InterruptedException {
        return probe(node, SILENCE.toMillis());
    }

    Reply probe(URI node, long millis) throws InterruptedException {
        return transport.send(node, "unknown", new Key("-", "", null), "renew", "{}", millis);
    }

    private List<Sighting> sample(URI node, Map<URI, String> notes) throws InterruptedException {
        List<Sighting> seen = new ArrayList<>();
        for (int i = 0; i < SAMPLES && (i == 0 || !seen.isEmpty()); i++) {
            Reply reply = probe(node);
            notes.put(node, reply.cluster().isEmpty() ? reply.detail() : "cluster " + reply.cluster());
            Sighting sighting = new Sighting(node, reply.cluster(), reply.cluster().isEmpty() ? 0 : reply.members());
            if (sighting.members() > 1) {
                return List.of(sighting);
            } else if (sighting.members() == 1) {
                seen.add(sighting);
            }
        }
        return seen;
    }

    /** Switches to a restored cluster if the current one stays silent. */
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
        nextSurvey = lastHeard == before ? end : nextSurvey;
        if (lastHeard == before && found.size() == 1) {
            replace(current, found.get(0));
            Onced.LOG.log(Level.WARNING, "the cluster " + current + " no longer responds; switching to " + cluster);
        }
    }

    private synchronized void replace(String expected, String next) {
        cluster = cluster.equals(expected) ? next : cluster;
    }

    private List<Sighting> survey(Function<URI, Callable<List<Sighting>>> task) throws InterruptedException {
        List<Sighting> seen = new ArrayList<>();
        for (var result : Tasks.POOL.invokeAll(nodes.stream().map(task).toList())) {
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
        return old.length() == 32 && Stream.of(8, 16, 24).anyMatch(shift -> id.startsWith(old.substring(shift)));
    }
}
