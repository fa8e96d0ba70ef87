//go:build e2e && linux

package redis

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/onced/onced/e2e/internal/rig"
	"github.com/onced/onced/internal/harness"
	"github.com/onced/onced/lab/testenv"
)

const (
	redisCustomers = 8 // of each application
	bankTime       = 20 * time.Millisecond
)

// redisApp is a running program from the directory apps. The test plays its customers and its bank.
type redisApp struct {
	harness.Process
	t                *testing.T
	library, setting string
	lines            []*bufio.ReadWriter // one connection for each customer

	mu      sync.Mutex
	orders  []*redisOrder // that have been started
	next    int           // counts the customers that have come
	paid    [redisCustomers]int
	waiting [redisCustomers]time.Time // since when each customer waits for a response; zero if it does not
}

// redisOrder is what the bank knows about an order.
type redisOrder struct {
	name    string
	charges []string
	running int // calls to the bank
	twice   bool
}

// redisCounts counts the orders that went wrong.
type redisCounts struct {
	orders, twice, stuck int
	stuckCharged         int // part of stuck
}

func (c redisCounts) String() string {
	return fmt.Sprintf("%d / %d / %d", c.twice, c.stuck, c.stuckCharged)
}

// redisDocs returns the page of the Redis port.
func redisDocs(t *testing.T) string {
	page, err := os.ReadFile("../../docs/redis.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(page)
}

// redisDocsEnv writes the code of the docs to files, and returns the variable that names their directory.
func redisDocsEnv(t *testing.T) string {
	dir := t.TempDir()
	for _, m := range regexp.MustCompile("(?s)<!-- e2e: (\\S+) -->\n```\\w+\n(.*?)```").FindAllStringSubmatch(redisDocs(t), -1) {
		if err := os.WriteFile(filepath.Join(dir, m[1]), []byte(m[2]), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return "DOCS=" + dir
}

// requireLaravel skips the test unless Laravel and phpredis are installed.
func requireLaravel(t *testing.T) {
	testenv.Programs(t, "php")
	if exec.Command("php", "-r", `require 'Illuminate/autoload.php'; new Redis();`).Run() != nil {
		t.Skip("needs Laravel and phpredis (Debian packages php-laravel-framework and php-redis)")
	}
}

// redisProgram returns the program that uses a library. It skips the test if something is missing.
func redisProgram(t *testing.T, library string) (args, env []string) {
	build := func(args ...string) {
		if out, err := exec.CommandContext(t.Context(), args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", args, err, out)
		}
	}
	switch library {
	case "redis-py":
		testenv.Python(t, "redis")
		return []string{"python3", "apps/app.py"}, nil
	case "powertools-python":
		testenv.Python(t, "redis", "aws_lambda_powertools")
		// The library imports boto3, but creates no client of it.
		return []string{"python3", "apps/app.py"}, []string{"AWS_EC2_METADATA_DISABLED=true"}
	case "laravel", "laravel-lock":
		requireLaravel(t)
		return []string{"php", "apps/app.php"}, nil
	case "go-redis":
		program := filepath.Join(t.TempDir(), "app")
		build("go", "build", "-C", "../../redisapi/clienttest", "-o", program, "./app")
		return []string{program}, nil
	case "lettuce":
		testenv.Programs(t, "javac", "mvn")
		dir := t.TempDir()
		build("mvn", "--batch-mode", "--file", "apps/pom.xml", "-DoutputDirectory="+dir,
			"org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies")
		return []string{"java", "-XX:TieredStopAtLevel=1", "-cp", dir + "/*", "apps/App.java"}, nil
	}
	modules := testenv.NodeModules(t, "ioredis", "redis", "redis-semaphore", "@node-idempotency", "@aws-lambda-powertools")
	return []string{"node", "apps/app.cjs"}, []string{"NODE_PATH=" + modules}
}

// startRedisApps starts an application for each name, which is a library, or a client and a setting after a space.
func startRedisApps(t *testing.T, env []string, names ...string) []*redisApp {
	env = append(slices.Clone(env), redisDocsEnv(t), fmt.Sprint("CUSTOMERS=", redisCustomers))
	var apps []*redisApp
	var listeners []*net.TCPListener
	var args, programEnv []string
	for i, name := range names {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		a := &redisApp{t: t}
		a.library, a.setting, _ = strings.Cut(name, " ")
		if i == 0 || apps[i-1].library != a.library {
			args, programEnv = redisProgram(t, a.library)
		}
		a.Args, a.Env = args, slices.Concat(programEnv, env,
			[]string{"LIBRARY=" + a.library, "SETTING=" + a.setting, fmt.Sprint("TEST_PORT=", l.Addr().(*net.TCPAddr).Port)})
		a.Log = filepath.Join(t.TempDir(), "log")
		if err := a.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if a.Kill(); t.Failed() {
				t.Logf("the log of %s ends with:\n%s", name, a.LogTail(15))
			}
		})
		apps, listeners = append(apps, a), append(listeners, l)
	}
	for i, a := range apps {
		listeners[i].SetDeadline(time.Now().Add(rig.Timeout))
		for range redisCustomers {
			conn, err := listeners[i].Accept()
			if err != nil {
				t.Fatalf("%s does not start: %v", a, err)
			}
			context.AfterFunc(t.Context(), func() { conn.Close() })
			a.lines = append(a.lines, bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)))
		}
	}
	return apps
}

func (a *redisApp) String() string { return strings.TrimSpace(a.library + " " + a.setting) }

// exchange sends a line on a customer's connection and returns the next line of the application.
func (a *redisApp) exchange(customer int, line string) (string, error) {
	fmt.Fprintln(a.lines[customer], line)
	if err := a.lines[customer].Flush(); err != nil {
		return "", err
	}
	line, err := a.lines[customer].ReadString('\n')
	return strings.TrimSpace(line), err
}

// locked runs f while it holds the mutex.
func (a *redisApp) locked(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

// charge is the bank. It declines every tenth call. An application with a lock looks in its database whether an order
// is paid, so it charges twice only if two requests hold the lock.
func (a *redisApp) charge(o *redisOrder) (result string) {
	lock := a.library == "laravel-lock" || a.library == "redis-semaphore"
	a.locked(func() {
		o.running++
		o.twice = o.twice || lock && o.running > 1
		switch {
		case lock && len(o.charges) > 0:
			result = o.charges[0]
		case rig.Choices.IntN(10) == 0:
			result = "declined"
		default:
			result = fmt.Sprintf("%s-charge-%d", o.name, len(o.charges))
			o.charges = append(o.charges, result)
			o.twice = o.twice || len(o.charges) > 1
		}
	})
	time.Sleep(bankTime)
	a.locked(func() { o.running-- })
	return result
}

// pay repeats the request for an order until it is paid, or until the application says that it is in progress.
func (a *redisApp) pay(ctx context.Context, customer int, o *redisOrder) (busy bool, err error) {
	for {
		a.locked(func() { a.waiting[customer] = time.Now() })
		result, err := a.exchange(customer, o.name)
		for result == "charge" {
			result, err = a.exchange(customer, a.charge(o))
		}
		var paid bool
		a.locked(func() {
			a.waiting[customer] = time.Time{}
			if paid = slices.Contains(o.charges, result); paid {
				a.paid[customer]++
			}
		})
		switch {
		case err != nil, paid, result == "busy":
			return result == "busy", err
		case result != "declined" && !strings.HasPrefix(result, "error "):
			return false, fmt.Errorf("the result of %s is %q, which is not one of its charges", o.name, result)
		}
		if harness.Sleep(ctx, 50*time.Millisecond) != nil {
			return false, nil
		}
	}
}

// shop lets customers pay until the context ends. Two of them send each order at about the same time.
func (a *redisApp) shop(ctx context.Context) {
	r := harness.RunLoad(ctx, harness.LoadOptions{Callers: redisCustomers, Duration: time.Hour}, func(ctx context.Context, customer, _ int) error {
		var o *redisOrder
		a.locked(func() {
			if a.next++; a.next%2 == 1 {
				a.orders = append(a.orders, &redisOrder{name: fmt.Sprintf("%s-%s-%d", a.library, a.setting, len(a.orders))})
			}
			o = a.orders[len(a.orders)-1]
		})
		_, err := a.pay(ctx, customer, o)
		return err
	})
	if r.Failed() > 0 && a.t.Context().Err() == nil {
		a.t.Errorf("%s: %v", a, r.LastError)
	}
}

// count sends each order once more, while nothing else runs. An order that is still in progress is stuck.
func (a *redisApp) count() redisCounts {
	c := redisCounts{orders: len(a.orders)}
	r := harness.RunLoad(a.t.Context(), harness.LoadOptions{Callers: redisCustomers, Count: c.orders}, func(ctx context.Context, customer, i int) error {
		ctx, cancel := context.WithTimeout(ctx, rig.Timeout)
		defer cancel()
		o := a.orders[i]
		busy, err := a.pay(ctx, customer, o)
		a.locked(func() {
			if o.twice {
				c.twice++
			}
			if busy {
				c.stuck++
				c.stuckCharged += min(len(o.charges), 1)
			}
		})
		return errors.Join(err, ctx.Err())
	})
	if r.Failed() > 0 {
		a.t.Errorf("%s: the outcome of %d orders is not known: %v", a, r.Failed(), r.LastError)
	}
	return c
}

// waitForOrders waits until each customer of each application has paid again.
func waitForOrders(t *testing.T, apps []*redisApp) {
	t.Helper()
	before := make([][redisCustomers]int, len(apps))
	for i, a := range apps {
		a.locked(func() { before[i] = a.paid })
	}
	rig.Eventually(t, func() (err error) {
		for i, a := range apps {
			a.locked(func() {
				for customer, paid := range a.paid {
					if paid < before[i][customer]+2 { // The first may have begun earlier.
						err = fmt.Errorf("customer %d of %s cannot pay", customer, a)
					}
				}
			})
			if !a.Running() {
				return harness.Permanent(fmt.Errorf("%s has ended", a))
			}
		}
		return err
	})
}

// waitForResponses waits until the requests that run now have ended, and returns how long after the start that
// was for each application.
func waitForResponses(t *testing.T, apps []*redisApp, start time.Time) map[*redisApp]time.Duration {
	t.Helper()
	now, waits := time.Now(), map[*redisApp]time.Duration{}
	rig.Eventually(t, func() (err error) {
		for _, a := range apps {
			a.locked(func() {
				if slices.ContainsFunc(a.waiting[:], func(since time.Time) bool { return !since.IsZero() && since.Before(now) }) {
					waits[a], err = time.Since(start), fmt.Errorf("%s hangs", a)
				}
			})
		}
		return err
	})
	return waits
}

// placeOrders lets the applications take orders while the faults happen, one after the other, and returns their counts.
func placeOrders(t *testing.T, apps []*redisApp, faults ...func()) []redisCounts {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, a := range apps {
		running.Go(func() { a.shop(ctx) })
	}
	waitForOrders(t, apps)
	for _, fault := range faults {
		fault()
		waitForOrders(t, apps)
	}
	stop()
	waitForResponses(t, apps, time.Now())
	running.Wait()
	counts := make([]redisCounts, len(apps))
	for i, a := range apps {
		running.Go(func() { counts[i] = a.count() })
	}
	running.Wait()
	for i, a := range apps {
		t.Logf("%s: of %d orders, twice / stuck / stuck although charged: %s", a, counts[i].orders, counts[i])
	}
	return counts
}
