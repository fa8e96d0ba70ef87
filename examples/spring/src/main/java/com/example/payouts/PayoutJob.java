package com.example.payouts;

import io.github.onced.OncedException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.CompletableFuture;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.CommandLineRunner;
import org.springframework.boot.ExitCodeGenerator;
import org.springframework.core.task.AsyncTaskExecutor;
import org.springframework.stereotype.Component;

/** Makes a payout for each line of the standard input. The exit code is 1 if any has failed. */
@Component
class PayoutJob implements CommandLineRunner, ExitCodeGenerator {
    private static final Logger LOG = LoggerFactory.getLogger(PayoutJob.class);

    private final PayoutService payouts;
    private final Provider provider;
    private final AsyncTaskExecutor executor;
    private volatile boolean failed;

    PayoutJob(PayoutService payouts, Provider provider, AsyncTaskExecutor executor) {
        this.payouts = payouts;
        this.provider = provider;
        this.executor = executor;
    }

    @Override
    public void run(String... args) {
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))
                .lines()
                .filter(line -> !line.isBlank())
                .map(this::start)
                .toList() // All payouts start before the job waits for the first.
                .forEach(CompletableFuture::join);
    }

    @Override
    public int getExitCode() {
        return failed ? 1 : 0;
    }

    private CompletableFuture<Void> start(String line) {
        String key = line.split(",", 2)[0];
        return executor
                .submitCompletable(() -> pay(Payout.parse(line)))
                .thenAccept(result -> LOG.info("{}: {}", key, result))
                .exceptionally(error -> {
                    failed = true;
                    LOG.error("{}: failed with {}", key, error.getMessage());
                    return null;
                });
    }

    private String pay(Payout payout) throws InterruptedException {
        try {
            Transfer transfer = payouts.pay(payout);
            return (transfer.paid() ? "paid " : "declined ") + transfer.id();
        } catch (OncedException e) {
            // The refusal alone is no proof of a transfer.
            if (e.code().equals("guard_already_done") && provider.isPaid(payout.order())) {
                return "the order is already paid";
            }
            throw e;
        }
    }
}
