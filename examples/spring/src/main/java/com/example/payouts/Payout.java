package com.example.payouts;

/** An instruction to pay an order, such as a seller's invoice. The amount is in cents. */
record Payout(String key, String order, String card, long amount) {
    static Payout parse(String line) {
        String[] fields = line.strip().split("\\s*,\\s*");
        if (fields.length != 4) {
            throw new IllegalArgumentException("expected key,order,card,amount");
        }
        return new Payout(fields[0], fields[1], fields[2], Long.parseLong(fields[3]));
    }
}
