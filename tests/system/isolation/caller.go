// Uses docs/examples/shoal.go for test_modules.py, which describes the input and the output.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"example.com/cart/shoal"
)

var signals = make(chan os.Signal, 10)

func request(ctx context.Context, address, path string) (string, error) {
	switch path {
	case "address":
		return address, nil
	case "signals":
		return fmt.Sprint(len(signals)), nil
	case "bug":
		return "", errors.New(address)
	}
	post, _ := http.NewRequestWithContext(ctx, "POST", "http://"+address+"/"+path, nil)
	response, err := http.DefaultClient.Do(post)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusServiceUnavailable {
		return "", shoal.ErrTryAnother
	}
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func call(payment *shoal.Service, line string) (result string) {
	patience := time.Minute
	if strings.Contains(line, "impatient") {
		patience = 200 * time.Millisecond
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	options := shoal.Options{
		Timeout:    time.Second,
		Idempotent: strings.Contains(line, "idempotent"),
		Standby:    strings.Contains(line, "standby"),
	}
	if err := payment.Call(ctx, options, func(ctx context.Context, address string) (err error) {
		result, err = request(ctx, address, strings.Fields(line)[0])
		return err
	}); err != nil {
		return fmt.Sprint("error: ", err)
	}
	return result
}

func main() {
	payment, err := shoal.Follow("payment")
	if err != nil {
		log.Fatal(err)
	}
	stopped, deregister := context.Background(), func() {}
	if os.Getenv("ONLY_FOLLOW") == "" {
		if stopped, deregister, err = shoal.Register("cart", 8080); err != nil {
			log.Fatal(err)
		}
	}
	defer deregister()
	if len(os.Args) > 1 {
		signal.Notify(signals, syscall.SIGTERM, os.Interrupt)
	} else {
		go func() { <-stopped.Done(); os.Exit(0) }()
	}
	fmt.Println("ready")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan() && lines.Text() != "exit"; {
		fmt.Println(call(payment, lines.Text()))
	}
}
