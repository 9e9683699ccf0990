// Package shoal registers a service with this host's Shoal agent, and calls other services so that one bad host costs
// no request. Copy this file into your project. Shoal's docs/integrations/any-language.md has examples and the rule.
package shoal

import (
	"bytes"
	"context"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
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
	"path/filepath"
	"reflect"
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
var errRefused = errors.New("the agent refused the request")

// The timeout is longer than a blocking query's wait.
var agent = http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DialContext: dialAgent}}

// The first agent that answers stays in use, because the other one may belong to another cluster.
var firstSocket atomic.Value

// dialAgent connects to $SHOAL_SOCKET, or else to the user's own agent if there is one, or else to the system's.
func dialAgent(ctx context.Context, _, _ string) (net.Conn, error) {
	if chosen := os.Getenv("SHOAL_SOCKET"); chosen != "" {
		return new(net.Dialer).DialContext(ctx, "unix", chosen)
	}
	own := filepath.Join(os.TempDir(), fmt.Sprint("shoal-", os.Geteuid()), "agent.sock")
	if directory := os.Getenv("XDG_RUNTIME_DIR"); directory != "" {
		own = filepath.Join(directory, "shoal/agent.sock")
	}
	socket, first := "/run/shoal/agent.sock", firstSocket.Load()
	if first != socket && os.Geteuid() > 0 && isTrusted(filepath.Dir(own)) && isTrusted(own) {
		socket = own
	} else if first == own && own != socket {
		return nil, fmt.Errorf("%s is missing, or belongs to another user", own)
	}
	connection, err := new(net.Dialer).DialContext(ctx, "unix", socket)
	if err == nil {
		firstSocket.CompareAndSwap(nil, socket)
	}
	return connection, err
}

// isTrusted reports whether path belongs to this user or root. Below /tmp, anybody could have created it.
func isTrusted(path string) bool {
	info, err := os.Lstat(path)
	if err != nil {
		return false
	}
	owner := reflect.ValueOf(info.Sys()).Elem().FieldByName("Uid").Uint() // syscall.Stat_t would not compile on Windows
	return owner == 0 || owner == uint64(os.Geteuid())
}

// api asks the agent, decodes the response into result unless that is nil, and returns the response's index.
func api(ctx context.Context, method, path string, body []byte, result any) (string, error) {
	request, _ := http.NewRequestWithContext(ctx, method, "http://localhost/v1/"+path, bytes.NewReader(body))
	response, err := agent.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		reason, _ := io.ReadAll(response.Body)
		if response.StatusCode < http.StatusInternalServerError {
			return "", fmt.Errorf("%s: %w with status %d: %s", path, errRefused, response.StatusCode, reason)
		}
		return "", fmt.Errorf("%s: %s", path, reason)
	} else if result != nil {
		err = json.NewDecoder(response.Body).Decode(result)
	}
	return response.Header.Get("X-Consul-Index"), err
}

// repeat runs step until ctx ends, and logs the start of each outage. If failing is set, one is already logged.
func repeat(ctx context.Context, pause time.Duration, failing bool, step func() error) {
	for next := pause; ; {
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

// Register holds the instance NAME-PORT until SIGTERM, SIGINT or a call of deregister, which main should defer. It then
// takes the instance out of lookups unless another process holds it too, and gives callers a second to notice. As with
// signal.NotifyContext, the first signal no longer kills the process: shut down when stopped is done.
func Register(name string, port int) (stopped context.Context, deregister func(), err error) {
	id := fmt.Sprintf("%s-%d", name, port)
	killed := hasOnlyKilledHolders(id)
	path := fmt.Sprint("shoal/holders/", new(maphash.Hash).Sum64()>>1|1) // each Hash has a random seed
	check := map[string]string{"CheckID": "service:" + id, "TTL": "10s", "DeregisterCriticalServiceAfter": "1h"}
	service := map[string]any{"ID": id, "Name": name, "Port": port, "Check": check}
	var last standing
	claim := func(ctx context.Context, phase string) error {
		body, _ := json.Marshal(map[string]any{
			"Service": service, "Phase": phase, "PID": os.Getpid(), "Receipt": last.Receipt,
			"PortClosed": killed, // ends their claims, which would outlast our drain
		})
		var next standing
		if _, err := api(ctx, "PUT", path, body, &next); err != nil {
			return err
		} else if next.Role == "dismissed" && last.Role != next.Role {
			log.Printf("shoal: %s was deregistered, and will not be registered again", id)
		} else if next.Maintenance != "" && last.Maintenance != next.Maintenance {
			log.Printf("shoal: %s is in maintenance until an operator turns it off: %q", id, next.Maintenance)
		}
		last, killed = next, false
		return nil
	}
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	if err := claim(running, "ready"); err != nil {
		stop()
		return nil, nil, err
	}
	stopped, finish := context.WithCancel(context.Background())
	go func() {
		defer finish()
		repeat(running, time.Second, false, func() error { return claim(running, "ready") })
		stop()
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if claim(ctx, "draining") == nil {
			time.Sleep(time.Second)
		}
		if _, err := api(ctx, "DELETE", path, nil, nil); err != nil {
			log.Printf("shoal: cannot deregister %s: %v", id, err)
		}
	}()
	return stopped, func() { stop(); <-stopped.Done() }, nil
}

// hasOnlyKilledHolders reports whether the instance is held, but by no process that still runs.
func hasOnlyKilledHolders(id string) (killed bool) {
	var held []struct {
		ID      string
		Holders []struct{ PID int }
	}
	if _, err := api(context.Background(), "GET", "shoal/holders", nil, &held); err != nil {
		return false
	}
	for _, instance := range held {
		if instance.ID == id {
			killed = true
			for _, holder := range instance.Holders {
				// A restarted container reuses its process IDs.
				killed = killed && (holder.PID == os.Getpid() || isGone(holder.PID))
			}
		}
	}
	return killed
}

// isGone does without syscall.Kill, which would not compile on Windows.
func isGone(pid int) bool {
	process, err := os.FindProcess(pid)
	if err != nil {
		return false
	}
	defer process.Release()
	return errors.Is(process.Signal(syscall.Signal(0)), os.ErrProcessDone)
}

// standing is the agent's response to a claim.
type standing struct {
	Receipt           json.RawMessage // goes back unchanged
	Role, Maintenance string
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

// Follow follows a service until the result is dropped, and keeps the last list while the agent is away. If no agent
// runs yet, the list starts empty. A missing permission is an error.
func Follow(name string) (*Service, error) {
	path, index := "health/service/"+url.PathEscape(name)+"?ranked&prefer=passing&wait=5s&index=", "0"
	current := new(atomic.Pointer[[]group])
	current.Store(new([]group))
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
	err := update()
	if errors.Is(err, errRefused) || errors.Is(err, os.ErrPermission) {
		stop()
		return nil, err
	} else if err != nil {
		log.Printf("shoal: %v; %s has no instances until the agent responds", err, name)
	}
	go repeat(ctx, 5*time.Millisecond, err != nil, update)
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

// The type and text of a broken HTTP/2 stream, of gRPC's UNAVAILABLE, or of a lost MySQL connection. net/http does
// not export these types, and this file imports neither library.
var lostStream = regexp.MustCompile(`^(\S*http2\.?(Stream|GoAway|Connection)Error |\S+ http2: client connection lost$|` +
	`\*errors\.errorString invalid connection$|\*mysql\.MySQLError Error \d+ \(08S01\)|` +
	`\*status\.\w+ rpc error: code = (Unavailable |\w+ desc = stream terminated by RST_STREAM|Internal desc = unexpected EOF$))`)

// isBroken reports whether err is from the transport. With HTTP, a bare EOF means only that the body was empty.
func isBroken(err error, usesHTTP bool) bool {
	for cause := err; cause != nil; cause = errors.Unwrap(cause) {
		if text := fmt.Sprintf("%T %[1]v", cause); lostStream.MatchString(text) {
			// MySQL also closes the connection for a packet that is too large, which is the request's fault.
			return !strings.HasPrefix(text, "*mysql.MySQLError Error 1153 ")
		}
	}
	var database interface{ SQLState() string }
	return errors.As(err, new(*net.OpError)) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, driver.ErrBadConn) ||
		(usesHTTP && errors.As(err, new(*url.Error))) || (!usesHTTP && errors.Is(err, io.EOF)) ||
		(errors.As(err, &database) && lostDatabase.MatchString(database.SQLState()))
}
