// The benchmark's Go caller. See callers.py for its usage, and for the module in which it is built.
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"sync"
	"time"

	"example.com/cart/shoal"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// get returns the body of `GET /`, or "failed" for an error status.
func get(ctx context.Context, client *http.Client, address string) (string, error) {
	response, err := client.Do(must(http.NewRequestWithContext(ctx, "GET", "http://"+address+"/", nil)))
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "failed", err
	}
	return string(body), err
}

func main() {
	service := must(shoal.Follow(os.Args[1]))
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: os.Args[2] == "new"}}
	count := must(strconv.Atoi(os.Args[3]))
	interval := time.Duration(must(strconv.Atoi(os.Args[4]))) * time.Millisecond

	// The time counts from when the request was due, so a late start is not hidden.
	measure := func(due time.Time) {
		var body string
		options := shoal.Options{Timeout: must(time.ParseDuration(os.Getenv("TRY_TIMEOUT_MS") + "ms")), Idempotent: true}
		err := service.Call(context.Background(), options, func(ctx context.Context, address string) (err error) {
			body, err = get(ctx, client, address)
			return err
		})
		if err != nil {
			log.Print(err)
			body = "failed"
		}
		fmt.Printf("%.4f %s\n", time.Since(due).Seconds(), body)
	}

	fmt.Println("ready")
	must(bufio.NewReader(os.Stdin).ReadString('\n'))
	start := time.Now()
	var pending sync.WaitGroup
	for index := 0; index < count; index++ {
		if interval == 0 {
			measure(time.Now())
			continue
		}
		due := start.Add(time.Duration(index) * interval)
		time.Sleep(time.Until(due))
		pending.Add(1)
		go func() {
			defer pending.Done()
			measure(due)
		}()
	}
	pending.Wait()
}
