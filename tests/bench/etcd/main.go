// Runs one workload against etcd endpoints, and prints its figure and the seconds that it took. Like
// Kubernetes, it uses grpc-go and spreads its calls over all endpoints. secure/etcd_api.py drives it.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand"
	"runtime/debug"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/grpc"
)

var (
	endpoints = flag.String("endpoints", "", "HOST:PORT,...")
	keys      = flag.Int("keys", 100000, "number of keys")
	valueSize = flag.Int("value-size", 1024, "bytes of a value")
	inFlight  = flag.Int("in-flight", 64, "concurrent calls")
	duration  = flag.Duration("duration", 3*time.Second, "of the measurement")
	watchers  = flag.Int("watchers", 1000, "streams of the watch workload")
	victim    = flag.Int("kill", 0, "the process that `gap` kills after a second")
	signal    = flag.Int("signal", int(syscall.SIGKILL), "the signal for -kill")

	connections []*grpc.ClientConn
	turn        atomic.Uint64
	noise       = make([]byte, 16<<20)
)

func next() *grpc.ClientConn { return connections[turn.Add(1)%uint64(len(connections))] }

func call(method string, request message) message {
	return must(try(next(), method, request, time.Minute))
}

func putRequest(number int) message {
	return message{}.bytes(1, key(number)).bytes(2, noise[rand.Intn(len(noise)-*valueSize):][:*valueSize])
}

func getRequest(number int) message { return message{}.bytes(1, key(number)) }

func parallel(count int, work func(worker int)) {
	var group sync.WaitGroup
	group.Add(count)
	for worker := 0; worker < count; worker++ {
		go func(worker int) { work(worker); group.Done() }(worker)
	}
	group.Wait()
}

// repeat returns the operations per second, and their sorted latencies in milliseconds.
func repeat(operation func(worker int)) (rate float64, latencies []float64) {
	var mutex sync.Mutex
	began := time.Now()
	parallel(*inFlight, func(worker int) {
		for start := time.Now(); start.Sub(began) < *duration; start = time.Now() {
			operation(worker)
			mutex.Lock()
			latencies = append(latencies, time.Since(start).Seconds()*1000)
			mutex.Unlock()
		}
	})
	rate = float64(len(latencies)) / time.Since(began).Seconds()
	sort.Float64s(latencies)
	return rate, latencies
}

func rateOf(operation func(worker int)) float64 {
	rate, _ := repeat(operation)
	return rate
}

func put(int) { call("Put", putRequest(rand.Intn(*keys))) }

func get(int) {
	if len(call("Range", getRequest(rand.Intn(*keys))).at(2, 5)) != *valueSize {
		log.Fatal("a get returned a wrong value")
	}
}

func load() float64 {
	const workers, batch = 8, 50
	began := time.Now()
	parallel(workers, func(worker int) {
		for first := worker * batch; first < *keys; first += workers * batch {
			var request message
			for number := first; number < first+batch && number < *keys; number++ {
				request = request.bytes(2, message{}.bytes(2, putRequest(number)))
			}
			call("Txn", request)
		}
	})
	return time.Since(began).Seconds()
}

// txn updates keys as Kubernetes does: it compares the revision, and puts the key or reads it.
func txn() float64 {
	revisions := make([]uint64, *inFlight)
	parallel(*inFlight, func(worker int) { revisions[worker] = call("Put", putRequest(worker)).revision() })
	return rateOf(func(worker int) {
		compare := message{}.number(2, 2).bytes(3, key(worker)).number(6, revisions[worker])
		reply := call("Txn", message{}.bytes(1, compare).bytes(2, message{}.bytes(2, putRequest(worker))).
			bytes(3, message{}.bytes(1, getRequest(worker))))
		if reply.numberAt(2) == 0 {
			log.Fatal("a comparison failed")
		}
		revisions[worker] = reply.revision()
	})
}

func list(int) {
	const page = 500
	for first, revision := 0, uint64(0); first < *keys; first += page {
		reply := call("Range", getRequest(first).bytes(2, key(*keys)).number(3, page).number(4, revision))
		if _, count := reply.last(2); count != page || reply.numberAt(4) != uint64(*keys-first) {
			log.Fatal("a page is incomplete")
		}
		if revision == 0 {
			revision = reply.revision()
		}
	}
}

// watch returns the events per second that reach the watchers, each on its own stream.
func watch() float64 {
	const writers, puts = 10, 30
	streams := make([]grpc.ClientStream, *watchers)
	parallel(*watchers, func(number int) {
		both := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}
		streams[number] = must(next().NewStream(context.Background(), both, "/etcdserverpb.Watch/Watch"))
		check(streams[number].SendMsg(message{}.bytes(1, getRequest(0).bytes(2, key(*keys)))))
		check(streams[number].RecvMsg(new(message)))
	})
	began := time.Now()
	go parallel(writers, func(worker int) {
		for i := 0; i < puts; i++ {
			put(worker)
		}
	})
	parallel(*watchers, func(number int) {
		for seen := 0; seen < writers*puts; {
			var reply message
			check(streams[number].RecvMsg(&reply))
			_, count := reply.last(11)
			seen += count
		}
	})
	return float64(*watchers) * writers * puts / time.Since(began).Seconds()
}

// gap starts a put every 5 ms, and returns the longest time without a success, in milliseconds.
func gap() float64 {
	if *victim > 0 {
		time.AfterFunc(time.Second, func() { check(syscall.Kill(*victim, syscall.Signal(*signal))) })
	}
	successes, ticks, end := make(chan bool), time.NewTicker(5*time.Millisecond), time.After(*duration)
	for last, longest := time.Now(), time.Duration(0); ; {
		select {
		case <-ticks.C:
			go func() {
				if _, err := try(next(), "Put", putRequest(rand.Intn(*keys)), time.Second); err == nil {
					successes <- true
				}
			}()
		case <-successes:
			if pause := time.Since(last); *victim == 0 && pause > 50*time.Millisecond {
				log.Println("a pause of", pause.Round(time.Millisecond), "has ended")
			}
			last = time.Now()
		case <-end:
			if *victim > 0 && time.Since(last) > time.Second {
				log.Fatal("puts have not resumed")
			}
			return longest.Seconds() * 1000
		}
		if time.Since(last) > longest {
			longest = time.Since(last)
		}
	}
}

// compacting runs the workload beside a compaction every five seconds.
func compacting(workload func() float64) func() float64 {
	return func() float64 {
		go func() {
			for range time.Tick(5 * time.Second) {
				call("Compact", message{}.number(1, call("Put", putRequest(0)).revision()))
			}
		}()
		return workload()
	}
}

func main() {
	flag.Parse()
	log.SetFlags(log.Lmicroseconds | log.LUTC)
	workload := map[string]func() float64{
		"load": load, "txn": txn, "watch": watch, "gap": gap, "churn": compacting(gap), "rewrite": compacting(load),
		"put":     func() float64 { return rateOf(put) },
		"get":     func() float64 { return rateOf(get) },
		"list":    func() float64 { return rateOf(list) * float64(*keys) },
		"latency": func() float64 { _, all := repeat(put); return all[len(all)/2] },
		"ready":   func() float64 { return 0 },
	}[flag.Arg(0)]
	if workload == nil || *endpoints == "" {
		log.Fatal("usage: -endpoints LIST [FLAGS] load|put|txn|get|list|watch|latency|gap|churn|rewrite|ready")
	}
	debug.SetGCPercent(400)
	rand.Seed(time.Now().UnixNano())
	rand.Read(noise)
	for _, address := range strings.Split(*endpoints, ",") {
		connections = append(connections, connect(address))
	}
	for range connections {
		call("Range", getRequest(0))
	}
	began := time.Now()
	figure := workload()
	fmt.Println(figure, time.Since(began).Seconds())
}
