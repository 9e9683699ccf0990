// The Go caller of test_table.py, which describes the input and the output.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"database/sql"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"example.com/cart/shoal"
)

// redial does what go-redis does by default: if a connection from its pool breaks, it pauses and dials again.
func redial(ctx context.Context, address string) error {
	if pooled, err := net.DialTimeout("tcp", address, 100*time.Millisecond); err == nil && exchange(pooled) != nil {
		time.Sleep(8 * time.Millisecond)
	} else if err == nil {
		return nil
	}
	return dial(ctx, address)
}

func dial(ctx context.Context, address string) error {
	connection, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	return exchange(connection)
}

func exchange(connection net.Conn) error {
	defer connection.Close()
	connection.SetDeadline(time.Now().Add(time.Second))
	fmt.Fprint(connection, "POST / HTTP/1.1\r\n\r\n")
	_, err := connection.Read(make([]byte, 1))
	return err
}

// charge makes a gRPC call. test_table.py adds the file that sets it, because this one may import only the standard library.
var charge func(ctx context.Context, address string) error

// insert uses the MySQL driver, which another file of test_table.py imports.
func insert(ctx context.Context, address string) error {
	database, err := sql.Open("mysql", "app@tcp("+address+")/")
	if err != nil {
		return err
	}
	defer database.Close()
	if _, err := database.ExecContext(ctx, "insert into orders values ()"); err != nil {
		return fmt.Errorf("cannot order: %w", err)
	}
	return nil
}

var http2 = &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}

func request(ctx context.Context, address string) error {
	if os.Args[1] == "net" {
		return dial(ctx, address)
	} else if os.Args[1] == "net-redialling" {
		return redial(ctx, address)
	} else if os.Args[1] == "grpc" {
		return charge(ctx, address)
	} else if os.Args[1] == "mysql" {
		return insert(ctx, address)
	}
	client, scheme := http.Client{Timeout: 2 * time.Second}, "http"
	if os.Args[1] == "http-without-context" {
		ctx = context.Background()
	} else if os.Args[1] == "http2" {
		client.Transport, scheme = http2, "https"
	}
	post, _ := http.NewRequestWithContext(ctx, "POST", scheme+"://"+address+"/", nil)
	response, err := client.Do(post)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	_, err = io.ReadAll(response.Body)
	return err
}

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		service, err := shoal.Follow(words[0])
		if err != nil {
			log.Fatal(err)
		}
		options := shoal.Options{Timeout: time.Second, Idempotent: len(words) > 1, Standby: true}
		if err := service.Call(context.Background(), options, request); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
}
