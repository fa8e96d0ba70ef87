package io.github.onced;

import java.time.Duration;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;

/** Counts the calls of a client and their background tasks, so that close can wait for them. */
final class Tasks {
    /** The pool is unbounded, so that a node that hangs delays no other call. Idle threads end by themselves. */
    static final ExecutorService POOL = Executors.newCachedThreadPool(task -> {
        Thread thread = new Thread(null, task, "onced", 0, false);
        thread.setDaemon(true);
        return thread;
    });

    private final AtomicInteger running = new AtomicInteger(1); // The client itself counts until it is closed.
    private final AtomicBoolean closed = new AtomicBoolean();
    private final CompletableFuture<Void> drained = new CompletableFuture<>();

    /** Counts a call, even if it throws because the client is closed. */
    void begin() {
        running.incrementAndGet();
        if (closed.get()) {
            throw OncedException.unavailable("the client is closed; nothing was started", null);
        }
    }

    boolean isClosed() {
        return closed.get();
    }

    void end() {
        if (running.decrementAndGet() == 0) {
            drained.complete(null);
        }
    }

    /** Continues a call in the background. The result is a copy, so that completing it early skips nothing. */
    <V> CompletableFuture<V> start(Supplier<V> task) {
        running.incrementAndGet();
        return CompletableFuture.supplyAsync(task, POOL).whenComplete((value, error) -> end()).copy();
    }

    void close(Duration limit) {
        if (!closed.getAndSet(true)) {
            end();
        }
        drained.completeOnTimeout(null, limit.toMillis(), TimeUnit.MILLISECONDS).join();
    }
}
