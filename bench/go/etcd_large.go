// What only etcd is asked here, once and by one client: a scan, a fill, and the loss of its leader.
package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

type figures map[string]any

const (
	// As in a statement of the others; the servers are started with --max-txn-ops.
	putsPerTxn = 1000
	// A put that a follower has passed on to a dead leader is never answered: only asking again shows that there is a new one.
	attemptTime = 50 * time.Millisecond
	patience    = time.Minute
	filled      = "key-"
)

var largeWorkloads = map[string]func(etcd) (figures, error){
	"fill": etcd.fill, "last": etcd.last, "scan": etcd.scan, "failover": etcd.failover,
}

func milliseconds(d time.Duration) float64 { return float64(d) / 1e6 }

// --rows keys with values of --value-size bytes.
func (c etcd) fill() (figures, error) {
	value := strings.Repeat("0", *valueBytes)
	began := time.Now()
	for row := 0; row < *rows; row += putsPerTxn {
		keys := []string{}
		for i := row; i < min(row+putsPerTxn, *rows); i++ {
			keys = append(keys, fmt.Sprintf("%s%012d", filled, i))
		}
		if err := c.put(keys, value); err != nil {
			return nil, err
		}
	}
	rate := float64(*rows) / time.Since(began).Seconds()
	status, err := c.Status(context.Background(), c.Endpoints()[0])
	if err != nil {
		return nil, err
	}
	return figures{"rows_per_s": rate, "database_bytes": status.DbSize}, nil
}

// Whether the last key of a fill is there.
func (c etcd) last() (figures, error) {
	return figures{}, c.get(fmt.Sprintf("%s%012d", filled, *rows-1))
}

// All keys of a fill in one Range, again and again. etcd has no stream: the first row comes with the last.
func (c etcd) scan() (figures, error) {
	times := []time.Duration{}
	var spent time.Duration
	for isWarm := false; spent.Seconds() < *seconds; isWarm = true {
		began := time.Now()
		answer, err := c.Get(context.Background(), filled, clientv3.WithPrefix())
		took := time.Since(began)
		if err != nil {
			return nil, err
		}
		if len(answer.Kvs) != *rows {
			return nil, fmt.Errorf("%d rows instead of %d", len(answer.Kvs), *rows)
		}
		if isWarm {
			times, spent = append(times, took), spent+took
		}
	}
	slices.Sort(times)
	median := quantile(times, 0.5)
	return figures{"rows_per_s": float64(*rows*len(times)) / spent.Seconds(), "p50_ms": median, "firstrow_p50_ms": median}, nil
}

// Kills the leader; the time until a put succeeds.
func (c etcd) failover() (figures, error) {
	if err := c.put([]string{"failover"}, ""); err != nil {
		return nil, err
	}
	pid, err := c.leaderPid()
	if err != nil {
		return nil, err
	}
	began := time.Now()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return nil, err
	}
	for time.Since(began) < patience {
		attempt, cancel := context.WithTimeout(context.Background(), attemptTime)
		_, err = c.Put(attempt, "failover", "")
		cancel()
		if err == nil {
			return figures{"ms": milliseconds(time.Since(began))}, nil
		}
	}
	return nil, fmt.Errorf("no put has succeeded for %v: %w", patience, err)
}

func (c etcd) leaderPid() (int, error) {
	all := strings.Split(*pids, ",")
	if len(all) != len(c.Endpoints()) {
		return 0, errors.New("--pids must name a process for each address")
	}
	for i, address := range c.Endpoints() {
		status, err := c.Status(context.Background(), address)
		if err != nil {
			return 0, err
		}
		if status.Leader == status.Header.MemberId {
			return strconv.Atoi(all[i])
		}
	}
	return 0, errors.New("nobody leads")
}
