// other-load: the load on etcd and rqlite, in the manner of the Go load generator that drives the dqlite clusters: N
// closed loops, unique keys with values of --value-size bytes, reads of preloaded keys, one JSON object at the end.
//
//	other-load --system etcd|rqlite --addr HOST:PORT,… --workload setup|insert|select|mixed|transaction --clients 16
//
// etcd: gRPC through its own client; put, linearizable get, a Txn of ten puts. rqlite: HTTP/1.1 with connections kept;
// one statement per request, level=linearizable reads, a transaction of ten statements in one request (it has no other).
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var (
	system     = flag.String("system", "", "etcd or rqlite")
	addresses  = flag.String("addr", "", "comma separated addresses; the first is the one that is asked")
	workload   = flag.String("workload", "insert", "setup, insert, select, mixed or transaction; etcd: fill, last, scan, failover")
	clients    = flag.Int("clients", 1, "concurrent clients")
	seconds    = flag.Float64("seconds", 6, "measured seconds")
	warmup     = flag.Float64("warmup", 1, "seconds before measuring")
	valueBytes = flag.Int("value-size", 1024, "bytes of a value")
	rows       = flag.Int("rows", 10000, "preloaded rows")
	pids       = flag.String("pids", "", "comma separated processes of the addresses, for failover")
)

const statementsPerTransaction = 10

// One client of the system under test.
type client interface {
	setup(rows int, value string) error
	put(keys []string, value string) error
	get(key string) error
}

func rowKey(row int) string { return fmt.Sprintf("k%08d", row) }

type etcd struct{ *clientv3.Client }

func (c etcd) setup(rows int, value string) error {
	for row := 0; row < rows; row += 100 {
		keys := []string{}
		for i := row; i < row+100 && i < rows; i++ {
			keys = append(keys, rowKey(i))
		}
		if err := c.put(keys, value); err != nil {
			return err
		}
	}
	return nil
}

func (c etcd) put(keys []string, value string) error {
	if len(keys) == 1 {
		_, err := c.Put(context.Background(), keys[0], value)
		return err
	}
	puts := []clientv3.Op{}
	for _, key := range keys {
		puts = append(puts, clientv3.OpPut(key, value))
	}
	_, err := c.Txn(context.Background()).Then(puts...).Commit()
	return err
}

func (c etcd) get(key string) error {
	answer, err := c.Get(context.Background(), key)
	if err == nil && len(answer.Kvs) != 1 {
		err = fmt.Errorf("%d values of %s", len(answer.Kvs), key)
	}
	return err
}

type rqlite struct {
	base string
	http *http.Client
}

const insert = "INSERT INTO kv (key, value) VALUES (?, ?)"

func (c rqlite) post(path string, statements ...[]any) ([]byte, error) {
	body, err := json.Marshal(statements)
	if err != nil {
		return nil, err
	}
	answer, err := c.http.Post(c.base+path, "application/json", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && (answer.StatusCode != http.StatusOK || bytes.Contains(text, []byte(`"error"`))) {
		err = fmt.Errorf("%s: %s", answer.Status, text)
	}
	return text, err
}

func (c rqlite) setup(rows int, value string) error {
	_, err := c.post("/db/execute", []any{"DROP TABLE IF EXISTS kv"}, []any{"CREATE TABLE kv (key TEXT PRIMARY KEY, value BLOB)"})
	for row := 0; err == nil && row < rows; row += 1000 {
		statements := [][]any{}
		for i := row; i < row+1000 && i < rows; i++ {
			statements = append(statements, []any{insert, rowKey(i), value})
		}
		_, err = c.post("/db/execute?transaction", statements...)
	}
	return err
}

func (c rqlite) put(keys []string, value string) error {
	statements := [][]any{}
	for _, key := range keys {
		statements = append(statements, []any{insert, key, value})
	}
	path := "/db/execute"
	if len(keys) > 1 {
		path += "?transaction"
	}
	_, err := c.post(path, statements...)
	return err
}

func (c rqlite) get(key string) error {
	text, err := c.post("/db/query?level=linearizable", []any{"SELECT value FROM kv WHERE key = ?", key})
	if err == nil && len(text) < *valueBytes {
		err = fmt.Errorf("no value in %s", text)
	}
	return err
}

func connect() (client, error) {
	list := strings.Split(*addresses, ",")
	switch *system {
	case "etcd":
		c, err := clientv3.New(clientv3.Config{Endpoints: list, DialTimeout: 5 * time.Second, Logger: zap.NewNop()})
		return etcd{c}, err
	case "rqlite":
		return rqlite{"http://" + list[0], &http.Client{Transport: &http.Transport{}}}, nil
	}
	return nil, fmt.Errorf("no system %q", *system)
}

func die(err error) {
	if err != nil {
		fmt.Fprintf(os.Stderr, "other-load: %v\n", err)
		os.Exit(1)
	}
}

func quantile(sorted []time.Duration, fraction float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return milliseconds(sorted[min(len(sorted)-1, int(fraction*float64(len(sorted))))])
}

func main() {
	flag.Parse()
	value := strings.Repeat("0", *valueBytes)
	if *workload == "setup" {
		c, err := connect()
		die(err)
		die(c.setup(*rows, value))
		fmt.Println("{}")
		return
	}
	if large, ok := largeWorkloads[*workload]; ok {
		c, err := connect()
		die(err)
		e, ok := c.(etcd)
		if !ok {
			die(fmt.Errorf("only etcd is asked for %s", *workload))
		}
		result, err := large(e)
		die(err)
		die(json.NewEncoder(os.Stdout).Encode(result))
		return
	}
	if !slices.Contains([]string{"insert", "select", "mixed", "transaction"}, *workload) {
		die(fmt.Errorf("no workload %q", *workload))
	}
	var failures atomic.Int64
	var first atomic.Value
	latencies := make([][]time.Duration, *clients)
	var wait sync.WaitGroup
	from := time.Now().Add(time.Duration(*warmup * 1e9))
	to := from.Add(time.Duration(*seconds * 1e9))
	run := rand.Int63()
	for id := range latencies {
		c, err := connect()
		die(err)
		wait.Go(func() {
			random := rand.New(rand.NewSource(run + int64(id)))
			for n := 0; ; {
				began := time.Now()
				if began.After(to) {
					return
				}
				var err error
				if *workload == "select" || *workload == "mixed" && random.Intn(100) < 90 {
					err = c.get(rowKey(random.Intn(*rows)))
				} else {
					keys := []string{}
					for i := 0; i == 0 || *workload == "transaction" && i < statementsPerTransaction; i++ {
						keys = append(keys, fmt.Sprintf("w%016x-%d-%d", run, id, n))
						n++
					}
					err = c.put(keys, value)
				}
				ended := time.Now()
				if err != nil {
					failures.Add(1)
					first.CompareAndSwap(nil, err.Error())
					time.Sleep(10 * time.Millisecond)
				} else if began.After(from) && ended.Before(to) {
					latencies[id] = append(latencies[id], ended.Sub(began))
				}
			}
		})
	}
	wait.Wait()
	all := []time.Duration{}
	for _, each := range latencies {
		all = append(all, each...)
	}
	slices.Sort(all)
	result := figures{
		"ops_per_s": float64(len(all)) / *seconds, "p50_ms": quantile(all, 0.5), "p99_ms": quantile(all, 0.99),
		"busy": 0, "errors": failures.Load(),
	}
	if text := first.Load(); text != nil {
		result["first_error"] = text
	}
	die(json.NewEncoder(os.Stdout).Encode(result))
}
