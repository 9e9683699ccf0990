// Go's database/sql with the MySQL driver. libraries.py describes the arguments and the output, and adds the
// driver's import when it builds this file.
package main

import (
	"database/sql"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

func work(worker string, pool *sql.DB, tick time.Duration) {
	record := func(event string) {
		fmt.Printf("@ %s %d %s\n", worker, time.Now().UnixMilli(), event)
	}
	for {
		time.Sleep(time.Until(time.Now().Truncate(tick).Add(tick)))
		record("start")
		var one int
		if err := pool.QueryRow("SELECT 1").Scan(&one); err != nil {
			record(fmt.Sprintf("error %q", err))
		} else {
			record("ok")
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	workers := must(strconv.Atoi(os.Args[1]))
	tick := must(time.ParseDuration(os.Args[2] + "ms"))
	for _, target := range os.Args[3:] {
		fields := strings.Split(target, ",")
		pool := must(sql.Open("mysql", fmt.Sprintf("root@tcp(%s:%s)/", fields[1], fields[2])))
		for number := 0; number < workers; number++ {
			go work(fmt.Sprintf("%s %d", target, number), pool, tick)
		}
	}
	select {}
}
