package io.github.onced;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.lang.System.Logger.Level;
import java.net.URI;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/** Repeats each call on one node after the other, until a node of the right cluster accepts or refuses it. */
final class Cluster {
    static final long TRY_MILLIS = 5000;

    final Tasks tasks = new Tasks();
    final Duration timeout;
    private final List<URI> nodes;
    private final Binding binding;
    private final AtomicInteger preferred = new AtomicInteger();
    private final Outage outage;

    Cluster(List<URI> nodes, Binding binding, Duration timeout) {
        this.nodes = nodes;
        this.timeout = timeout;
        this.binding = binding;
        outage = new Outage(binding, nodes, tasks);
    }

    /** Reserves a key with a new owner. After a failure, it cancels that owner if a try may have taken effect. */
    Reply reserve(Key key, ObjectNode fields, Duration lease) {
        String tag = fields.path("owner").asText();
        ObjectNode owner = Json.object().put("owner", UUID.randomUUID() + tag);
        Deadline halfLease = Deadline.after(lease.dividedBy(2));
        AtomicBoolean unsure = new AtomicBoolean();
        try {
            Reply reply = send(key, "reserve", fields.deepCopy().setAll(owner), timeout, unsure);
            if (reply.json().path("repeated").asBoolean() && halfLease.hasPassed()) {
                unsure.set(true);
                throw OncedException.unavailable("the lease may have ended before the reservation arrived", null);
            }
            // A question needs the comparison too, because a lookup with other values could miss the payment.
            if (reply.status() != 201 && !tag.isEmpty()) {
                JsonNode record = reply.json().has("owner") ? reply.json() : call(key, "", owner, timeout);
                String first = record.path("owner").asText();
                // An imported record has no owner. A node before 1.2.0 leaves it out of every replay.
                boolean isOwnerless = reply.json().path("replayed").asBoolean() && !reply.json().has("owner");
                if (isOwnerless && !first.isEmpty()) {
                    throw OncedException.unavailable("a node is too old (its replay has no owner), "
                            + "so nothing was started; upgrade all nodes to 1.3.0 or later", null);
                }
                if (first.contains(Tags.MARK) && !first.endsWith(tag)) {
                    throw new OncedException("idempotency_conflict", Retry.FIX,
                            "a hidden field differs from the first request", null);
                }
            }
            return reply;
        } catch (OncedException e) {
            if (unsure.get()) {
                tasks.start(() -> call(key, "release", owner, Duration.ofMinutes(1))).exceptionally(error -> {
                    Onced.LOG.log(Level.WARNING, "canceling a reserve failed, so its key can become unknown: " + error);
                    return null;
                });
            }
            throw e.is("stale_token") ? OncedException.unavailable("the reservation ended before it arrived", e) : e;
        }
    }

    /** Makes a call. If the node refuses the response in it, it removes that response's body, and tries again. */
    JsonNode call(Key key, String action, ObjectNode body, Duration limit) {
        try {
            return send(key, action, body, limit, new AtomicBoolean()).json();
        } catch (OncedException e) {
            if (e.is("response_too_large", "request_too_large", "invalid_request")
                    && body.get("response") instanceof ObjectNode response && response.has("body")) {
                response.put("body_omitted", true).remove("body");
                return call(key, action, body, limit);
            }
            throw e;
        }
    }

    private Reply send(Key key, String action, ObjectNode body, Duration limit, AtomicBoolean unsure) {
        Deadline deadline = Deadline.after(limit);
        Map<URI, String> failures = new TreeMap<>();
        List<URI> refusals = new ArrayList<>(); // the nodes that have said no_leader
        int first = preferred.get();
        // A nested call keeps trying, because its failure would leave the outer outcome unknown.
        boolean hurried = action.equals("reserve") && !Operation.NESTED.get() && outage.hasLasted(limit);
        try {
            for (int tries = 0; tries == 0 || !deadline.hasPassed(); tries++) {
                if (hurried) {
                    outage.watchAll();
                }
                if (hurried && tries == nodes.size()) {
                    throw OncedException.unavailable("all nodes are down: " + failures, null);
                }
                int index = (first + tries) % nodes.size();
                URI node = nodes.get(index);
                // A holder tries every node, and so does a reserve after its first round.
                boolean skipsDown = action.equals("reserve") && tries < nodes.size() && outage.down.containsKey(node);
                if (hurried ? outage.silent.contains(node) : skipsDown) {
                    preferred.compareAndSet(index, (index + 1) % nodes.size());
                    continue;
                }
                binding.choose(hurried ? Deadline.after(Duration.ZERO) : deadline, outage::watchAll);
                // A node that hangs must leave time for those that have not been tried.
                long share = deadline.millis() / (tries < nodes.size() - 1 ? 2 : 1);
                long millis = Math.max(Math.min(share, TRY_MILLIS), 50);
                Reply reply = binding.send(node, key, action, body.toString(), millis);
                if (reply.accepts(action)) {
                    return reply;
                }
                reply.throwRefusal();
                String refused = reply.json().path("refused").asText();
                if (!refused.isEmpty() && !Operation.NESTED.get()) {
                    refusals.add(node);
                    if (!refused.equals("no_leader") || outage.isTotal(refusals)) {
                        throw new OncedException("unavailable", Retry.SAME_KEY, reply.detail(), null, reply.json());
                    }
                    if (nodes.size() == 1) { // The other nodes behind a load balancer need no pause.
                        continue;
                    }
                }
                // Several nodes may be down. A node that names its cluster is up, so it needs no probe.
                // Behind a load balancer, probes could use up the turns of the right cluster.
                if (tries > 0 && reply.cluster().isEmpty()) {
                    outage.watchAll();
                }
                unsure.compareAndSet(false, !reply.hadNoEffect());
                preferred.compareAndSet(index, (index + 1) % nodes.size());
                if (failures.putIfAbsent(node, reply.detail()) == null && refused.isEmpty() && !hurried) {
                    Onced.LOG.log(Level.WARNING, "a call to " + node + " failed: " + reply.detail());
                }
                if ((tries + 1) % nodes.size() == 0) {
                    long pause = 25L << Math.min(tries / nodes.size(), 4);
                    Thread.sleep(Math.min(ThreadLocalRandom.current().nextLong(pause, 2 * pause), deadline.millis()));
                }
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            unsure.set(true);
            throw OncedException.unavailable("the thread was interrupted; nothing was started", e);
        }
        throw OncedException.unavailable("no node processed the call in time: " + failures, null);
    }
}
