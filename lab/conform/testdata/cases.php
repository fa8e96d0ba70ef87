<?php
// Tests what a driver cannot ask of the PHP client. The arguments name a function, and what to pass to it.
declare(strict_types=1);

require __DIR__ . '/../../../examples/php/Onced.php';

/** Calls once. The default work ends the test, because it must not run. */
function once(string $suffix, mixed ...$options): ?array {
    $onced = new Onced([getenv('ONCED_NODES')], getenv('ONCED_CLUSTER_ID'), '');
    $defaults = ['request' => 'pay', 'timeout' => 60, 'work' => fn () => expect('no run', 'a run')];
    return $onced->once("{$GLOBALS['argv'][1]}-$suffix", ...$options + $defaults);
}

/** Returns the result of once, or the code and the advice of its error. */
function outcome(string $suffix, mixed ...$options): array|string|null {
    try {
        return once($suffix, ...$options);
    } catch (OncedError $error) {
        return "$error->errorCode $error->retry";
    }
}

function expect(mixed $want, mixed $got): void {
    if ($want === $got) return;
    printf("line %d: got %.200s, want %s\n", debug_backtrace()[0]['line'], json_encode($got), json_encode($want));
    exit(1);
}

/** Requires that a lookup neither completes nor releases an unknown key. */
function expectCannotTell(string $key, callable $lookup): void {
    outcome($key, work: fn () => throw new RuntimeException('timeout'), lookup: $lookup);
    expect('outcome_unknown same_key', outcome($key, lookup: $lookup));
}

function nested(): void {
    $busy = new NotExecuted();
    $notExecuted = fn () => once('receipt', work: fn () => throw $busy);
    once('used', work: fn () => ['sent']);
    $conflict = fn () => once('used', request: 'other');
    $unwrapped = function () use ($notExecuted): void {
        try {
            $notExecuted();
        } catch (OncedError $error) {
            throw $error->getPrevious();
        }
    };
    foreach ([$notExecuted, $conflict, $unwrapped] as $i => $inner) {
        expect('outcome_unknown same_key', outcome("charge-$i", work: $inner));
        expect('outcome_unknown stop', outcome("charge-$i"));
        expectCannotTell("lookup-$i", $inner);
        expect('guard_in_progress same_key', outcome("order-$i", pays: ['order' => "nested-$i"], orderStatus: $inner));
    }
    expect(['sent'], outcome('receipt', work: fn () => ['sent']));
}

function emptyLookups(): void {
    $values = [null, false, [], '', 0, ['data' => []], ['rows' => [], 'command' => 'SELECT'], ['data' => new ArrayObject()]];
    foreach ($values as $i => $value) {
        expectCannotTell("$i", fn () => $value);
    }
    $lookup = fn () => ['data' => [7], 'refunds' => []];
    outcome('found', work: fn () => throw new RuntimeException('timeout'), lookup: $lookup);
    expect($lookup(), outcome('found', lookup: $lookup));
}

function largeResults(): void {
    foreach ([8 << 20, 128 << 10] as $size) { // The node's limit is 64 KiB.
        outcome("$size", work: fn () => [str_repeat('x', $size)]);
        expect('response_not_kept stop', outcome("$size"));
    }
}

function waitEnds(): void {
    once('click', work: function (): array {
        expect('request_in_progress same_key', outcome('click'));
        expect('request_in_progress same_key', outcome('click', wait: 0.05));
        expect('idempotency_conflict fix', outcome('click', request: 'other', wait: 60));
        return ['paid'];
    });
}

/** Prints the outcome of a click. Its payment lasts until the standard input is closed. */
function click(string $key, string $order): void {
    $pay = function (): array {
        echo "paying\n";
        fgets(STDIN);
        return ['paid'];
    };
    echo json_encode(outcome($key, work: $pay, pays: ['order' => $order], orderStatus: fn () => 'unpaid', wait: 60));
}

$argv[1](...array_slice($argv, 2));
