// Package shoal registers a service with this host's Shoal agent, and calls other services so that one bad host costs
// no request. Copy this file into your project. Shoal's docs/any-language.md has examples and the rule.
package shoal

import (
	"bytes"
	"context"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const maxTries, avoidFor, forgetAfter = 3, 10 * time.Second, time.Minute

// ErrTryAnother is for a request to return if the instance is known not to have executed it, such as after status 503.
var ErrTryAnother = errors.New("the instance did not execute the request")
var errNotFound = errors.New("the agent does not know the instance")

// The timeout is longer than a blocking query's wait.
var agent = http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
	DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		socket := os.Getenv("SHOAL_SOCKET")
		if socket == "" {
			socket = "/run/shoal/agent.sock"
		}
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	},
}}

// api asks the agent, decodes the response into result unless that is nil, and returns the response's index.
func api(ctx context.Context, method, path string, body []byte, result any) (string, error) {
	request, _ := http.NewRequestWithContext(ctx, method, "http://localhost/v1/"+path, bytes.NewReader(body))
	response, err := agent.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusNotFound {
		return "", errNotFound
	} else if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(response.Body)
		return "", fmt.Errorf("%s: %s", path, reason)
	} else if result != nil {
		err = json.NewDecoder(response.Body).Decode(result)
	}
	return response.Header.Get("X-Consul-Index"), err
}

// repeat runs step until ctx ends, and logs the start of each outage.
func repeat(ctx context.Context, pause time.Duration, step func() error) {
	for next, failing := pause, false; ; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(next):
		}
		err := step()
		if err != nil && !failing && ctx.Err() == nil {
			log.Printf("shoal: %v; retrying", err)
		}
		if next, failing = pause, err != nil; failing {
			next = 250 * time.Millisecond
		}
	}
}

// Register keeps the instance NAME-PORT registered until SIGTERM, SIGINT or a call of deregister, which main should
// defer. As with signal.NotifyContext, the first signal no longer kills the process: shut down when stopped is done,
// which is after the deregistration.
func Register(name string, port int) (stopped context.Context, deregister func(), err error) {
	id := fmt.Sprintf("%s-%d", name, port)
	check := map[string]string{"TTL": "10s", "DeregisterCriticalServiceAfter": "1h"}
	body, _ := json.Marshal(map[string]any{"ID": id, "Name": name, "Port": port, "Check": check})
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	pass := func() error {
		_, err := api(running, "PUT", "agent/check/pass/service:"+url.PathEscape(id), nil, nil)
		return err
	}
	add := func() error {
		if _, err := api(running, "PUT", "agent/service/register", body, nil); err != nil {
			return err
		}
		return pass()
	}
	if err := add(); err != nil {
		stop()
		return nil, nil, err
	}
	stopped, finish := context.WithCancel(context.Background())
	go func() {
		defer finish()
		repeat(running, time.Second, func() error {
			if err := pass(); err != errNotFound {
				return err
			}
			return add()
		})
		stop()
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		defer cancel()
		if _, err := api(ctx, "PUT", "agent/service/deregister/"+url.PathEscape(id), nil, nil); err != nil {
			log.Printf("shoal: cannot deregister %s: %v", id, err)
		}
	}()
	return stopped, func() { stop(); <-stopped.Done() }, nil
}

// Service is the list of a service's instances. Goroutines can share it.
type Service struct {
	name   string
	groups *atomic.Pointer[[]group] // the best rank first
	mutex  sync.Mutex               // guards the fields below
	failed map[string]time.Time     // when each failed address is due for a trial
	random *rand.Rand               // before Go 1.20, the global generator has the same seed in every process
}

type entry struct {
	Node, Service struct {
		Address string
		Port    int
	}
	Rank    *int // only usable instances have one
	Weight  float64
	LeftOut string
}

// group has the instances of one rank.
type group []instance

type instance struct {
	address     string
	weight, sum float64 // sum includes the weights of those before it
	standby     bool
}

func (g group) with(added instance) group {
	if added.sum = added.weight; len(g) > 0 {
		added.sum += g[len(g)-1].sum
	}
	return append(g, added)
}

func (g group) draw(random *rand.Rand) string {
	point := random.Float64() * g[len(g)-1].sum
	return g[sort.Search(len(g)-1, func(i int) bool { return g[i].sum > point })].address
}

func byRank(entries []entry) (groups []group) {
	for _, e := range entries {
		if e.Rank == nil {
			continue
		} else if e.Service.Address == "" {
			e.Service.Address = e.Node.Address
		}
		for len(groups) <= *e.Rank {
			groups = append(groups, nil)
		}
		address := net.JoinHostPort(e.Service.Address, fmt.Sprint(e.Service.Port))
		groups[*e.Rank] = groups[*e.Rank].with(instance{address, math.Max(e.Weight, 1e-9), 0, e.LeftOut == "standby"})
	}
	return groups
}

// Follow follows a service until the result is dropped, and keeps the last list while the agent is away.
func Follow(name string) (*Service, error) {
	path, index := "health/service/"+url.PathEscape(name)+"?ranked&prefer=passing&wait=5s&index=", "0"
	current := new(atomic.Pointer[[]group])
	ctx, stop := context.WithCancel(context.Background())
	update := func() (err error) {
		entries, before := []entry{}, index
		if index, err = api(ctx, "GET", path+before, nil, &entries); err != nil {
			index = "0"
			return err
		}
		groups := byRank(entries)
		current.Store(&groups)
		// After a change, the pause grows with the list, so that a deployment cannot take a core.
		if before != "0" && before != index {
			time.Sleep(time.Duration(len(entries)) * 200 * time.Microsecond)
		}
		return nil
	}
	if err := update(); err != nil {
		stop()
		return nil, err
	}
	go repeat(ctx, 5*time.Millisecond, update)
	s := &Service{name: name, groups: current, failed: map[string]time.Time{}, random: rand.New(rand.NewSource(time.Now().UnixNano()))}
	runtime.SetFinalizer(s, func(*Service) { stop() })
	return s, nil
}

// choose returns the address for the next try, or "" if there is none, and whether that is the trial of a failed one.
func (s *Service) choose(tried map[string]int, options Options) (best string, isTrial bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	now := time.Now()
	doubt := func(address string) int {
		if now.Before(s.failed[address]) {
			return 2*tried[address] + 1
		}
		return 2 * tried[address]
	}
	for _, g := range *s.groups.Load() {
		if len(g) == 0 || (g[0].standby && !options.Standby) || (best != "" && doubt(best) == 0) {
			continue
		}
		address := g.draw(s.random)
		// Drawing again among the best after a miss gives each of those its exact share.
		if doubt(address) > 0 {
			var least group
			for _, i := range g {
				if len(least) == 0 || doubt(i.address) < doubt(least[0].address) {
					least = group{}.with(i)
				} else if doubt(i.address) == doubt(least[0].address) {
					least = least.with(i)
				}
			}
			address = least.draw(s.random)
		}
		if best == "" || doubt(address) < doubt(best) {
			best = address
		}
	}
	// One call tries a failed instance, and keeps the others away.
	if _, isTrial = s.failed[best]; isTrial {
		s.failed[best] = now.Add(avoidFor + options.Timeout)
	}
	return best, isTrial
}

// record notes whether an instance has failed.
func (s *Service) record(address string, hasFailed bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	for other, due := range s.failed {
		if other == address || time.Since(due) > forgetAfter {
			delete(s.failed, other)
		}
	}
	if hasFailed {
		s.failed[address] = time.Now().Add(avoidFor)
	}
}

// Options describe a call.
type Options struct {
	Timeout    time.Duration // for each try; required
	Idempotent bool          // the request is safe to repeat, even if it may have been executed
	Standby    bool          // use a standby if the primaries fail, which suits a cache but not a database
}

// Call runs request, which makes one request with the context that it gets. After a network error or a timeout, Call
// avoids that instance, and tries another if the request was not sent or is idempotent. Other errors return at once.
func (s *Service) Call(ctx context.Context, options Options, request func(ctx context.Context, address string) error) error {
	if options.Timeout <= 0 {
		return fmt.Errorf("Options.Timeout is %v: expected a positive duration", options.Timeout)
	}
	err := fmt.Errorf("no instance of %s is usable: `shoal services %[1]s` says why", s.name)
	for try, tried := 0, map[string]int{}; try < maxTries; try++ {
		address, isTrial := s.choose(tried, options)
		if address == "" {
			break
		}
		tried[address]++
		// Any connection may have carried the request, even if the error is from a later redirect or retry.
		var askedInstance, connected, dialedAtOnce atomic.Bool
		// Other libraries use a kept connection unseen, and dial again after a pause if that breaks.
		began := time.Now()
		dials := func() { dialedAtOnce.CompareAndSwap(false, time.Since(began) < 5*time.Millisecond) }
		tryCtx, cancel := context.WithTimeout(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
			GetConn:      func(server string) { askedInstance.Store(strings.EqualFold(server, address)) },
			GotConn:      func(httptrace.GotConnInfo) { connected.Store(true) },
			DNSStart:     func(httptrace.DNSStartInfo) { dials() },
			ConnectStart: func(_, _ string) { dials() },
			ConnectDone:  func(_, _ string, err error) { connected.CompareAndSwap(false, err == nil && !askedInstance.Load()) },
		}), options.Timeout)
		err = request(tryCtx, address)
		timedOut := tryCtx.Err() != nil
		cancel()
		if err == nil && isTrial {
			s.record(address, false)
		}
		// The caller's own cancellation is not the instance's fault. A socket may notice a deadline before ctx does.
		if deadline, ok := ctx.Deadline(); err == nil || ctx.Err() != nil || (ok && time.Until(deadline) <= 0) {
			break
		}
		cannotConnect := askedInstance.Load() || (dialedAtOnce.Load() && isDialError(err, address))
		unsent := errors.Is(err, ErrTryAnother) || (cannotConnect && !connected.Load())
		if !unsent && !timedOut && !isBroken(err, askedInstance.Load()) {
			if isTrial {
				s.record(address, false)
			}
			break
		}
		s.record(address, true)
		if !unsent && !options.Idempotent {
			break
		}
	}
	return err
}

// isDialError reports whether err is from connecting to address. For HTTP, only the trace can rule out a redirect.
func isDialError(err error, address string) bool {
	var dial *net.OpError
	if errors.As(err, new(*url.Error)) || !errors.As(err, &dial) || dial.Op != "dial" {
		return false
	}
	host, port, _ := net.SplitHostPort(address)
	if dial.Addr == nil {
		var lookup *net.DNSError
		return errors.As(err, &lookup) && strings.EqualFold(lookup.Name, host)
	}
	return dial.Addr.String() == address || (net.ParseIP(host) == nil && strings.HasSuffix(dial.Addr.String(), ":"+port))
}

// These SQLSTATEs mean a connection exception, or a Postgres server that is stopping or starting.
var lostDatabase = regexp.MustCompile(`^(08|57P0[1-3])`)

// isBroken reports whether err is from the transport. With HTTP, a bare EOF means only that the body was empty.
func isBroken(err error, usesHTTP bool) bool {
	var database interface{ SQLState() string }
	return errors.As(err, new(*net.OpError)) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, driver.ErrBadConn) ||
		(usesHTTP && errors.As(err, new(*url.Error))) || (!usesHTTP && errors.Is(err, io.EOF)) ||
		(errors.As(err, &database) && lostDatabase.MatchString(database.SQLState()))
}
