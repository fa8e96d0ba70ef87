package com.example.payouts;

/** The provider's record of a payout. If it is not paid, it was declined. */
record Transfer(String id, boolean paid) {}
