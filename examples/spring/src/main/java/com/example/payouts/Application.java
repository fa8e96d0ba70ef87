package com.example.payouts;

import io.github.onced.Onced;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Runs the {@link PayoutJob}, and exits. */
@SpringBootApplication
public class Application {
    /** Starts the application. */
    public static void main(String[] args) {
        System.exit(SpringApplication.exit(SpringApplication.run(Application.class, args)));
    }

    /** Reads ONCED_NODES, ONCED_TOKEN, and ONCED_CLUSTER_ID. Spring closes the client. */
    @Bean
    Onced onced() {
        return Onced.builder().build();
    }
}
