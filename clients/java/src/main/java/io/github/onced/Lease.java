package io.github.onced;

import com.fasterxml.jackson.databind.JsonNode;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.Future;

/** Keeps a reservation alive. Only one renewal runs at a time. */
final class Lease {
    private final Cluster cluster;
    private final Key key;
    private final Duration length;
    private final JsonNode grant;
    private volatile boolean lost;
    private volatile boolean stopped;
    private Future<?> next;

    Lease(Cluster cluster, Key key, Duration length, JsonNode grant) {
        this.cluster = cluster;
        this.key = key;
        this.length = length;
        this.grant = grant;
    }

    /**
     * Starts the renewals, given the nanoTime at which the reserve was sent. It throws unless the work can start now,
     * because others may conclude that work never happened if it does not start soon after its last renewal.
     */
    void start(long reserved) {
        long maxAge = Math.min(length.toNanos(), Duration.ofSeconds(1).toNanos());
        long sent = reserved;
        JsonNode latest = grant;
        for (int renewals = 0; System.nanoTime() - sent >= maxAge; renewals++) {
            Instant previousEnd = endOf(latest);
            sent = System.nanoTime();
            latest = renew(cluster.timeout);
            if (renewals == 5 || !endOf(latest).minus(length).isBefore(previousEnd)) {
                throw OncedException.unavailable("the lease may have ended before the work could start", null);
            }
        }
        renewAfter(new Deadline(sent + length.toNanos() / 3).millis());
    }

    synchronized void stop() {
        stopped = true;
        if (next != null) {
            next.cancel(false);
        }
    }

    boolean isLost() {
        return lost;
    }

    private synchronized void renewAfter(long millis) {
        if (!stopped && !lost) {
            next = cluster.tasks.schedule(this::keepAlive, millis);
        }
    }

    private void keepAlive() {
        try {
            renew(length.dividedBy(3));
            renewAfter(length.toMillis() / 3);
        } catch (OncedException e) {
            if (!stopped) {
                lost = e.isLostReservation();
                Onced.LOG.log(Level.WARNING, "renewing the lease of " + key.name() + " failed: " + e.getMessage());
                renewAfter(length.toMillis() / 12);
            }
        }
    }

    private JsonNode renew(Duration limit) {
        return cluster.call(key, "renew", Json.object().set("token", grant.get("token")), limit);
    }

    private static Instant endOf(JsonNode lease) {
        return Instant.parse(lease.path("lease_expires_at").asText());
    }
}
