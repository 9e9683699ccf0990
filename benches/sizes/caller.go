// The benchmark's Go caller. See main.py for what it prints.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"example.com/cart/shoal"
)

func main() {
	service, err := shoal.Follow(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	call := func() {
		options := shoal.Options{Timeout: time.Second}
		if err := service.Call(context.Background(), options, func(context.Context, string) error { return nil }); err != nil {
			log.Fatal(err)
		}
	}
	calls, began := 0.0, time.Now()
	for ; time.Since(began) < time.Second; calls++ {
		call()
	}
	fmt.Println(time.Since(began).Seconds() * 1e3 / calls)
	for range time.Tick(time.Second) {
		call()
	}
}
