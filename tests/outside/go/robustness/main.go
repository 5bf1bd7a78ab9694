// Sends the traffic of etcd's robustness tests to a new cluster, and has etcd's model judge what the clients saw.
//
// It prints "ready" when the traffic runs, and goes on until its input ends. The caller injects the faults meanwhile, and repairs
// them. The last line is the verdict.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap"
	"golang.org/x/time/rate"
)

// The traffic with leases is left out, because a grant takes a revision in Holdfast, and none in the model.
var mixes = map[string]traffic.Traffic{
	"kubernetes": traffic.Kubernetes,
	"put":        traffic.EtcdPut,
	"delete":     traffic.EtcdDelete,
}

// A run with fewer successful calls or events shows too little.
const callsMin = 200

var (
	endpointList = flag.String("endpoints", "", "the etcd addresses of all members, separated by commas")
	mixName      = flag.String("traffic", "kubernetes", "kubernetes, put or delete")
	restURL      = flag.String("rest", "", "for Holdfast: the URL of a REST API, which has the order of the writes")
	etcdData     = flag.String("etcd-data", "", "for etcd: a data directory, which has the order of the writes")
)

// verdicts is the standard output. The checker prints differences there too, so main sends those to the standard error.
var verdicts = os.Stdout

func main() {
	flag.Parse()
	os.Stdout = os.Stderr
	config := zap.NewDevelopmentConfig()
	config.Level = zap.NewAtomicLevelAt(zap.ErrorLevel)
	config.DisableStacktrace = true
	logger, err := config.Build()
	if err != nil {
		log.Fatal(err)
	}
	verdict, err := run(logger, mixes[*mixName], strings.Split(*endpointList, ","))
	if err != nil {
		fmt.Fprintln(verdicts, "failed:", err)
		os.Exit(1)
	}
	fmt.Fprintln(verdicts, "passed:", verdict)
}

func run(logger *zap.Logger, mix traffic.Traffic, endpoints []string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	clients := client.NewSet(identity.NewIDProvider(), time.Now())
	if err := send(ctx, logger, mix, endpoints, clients); err != nil {
		return "", err
	}
	reports := clients.Reports()

	var persisted []model.EtcdRequest
	var err error
	if *etcdData != "" {
		persisted, err = report.PersistedRequests(logger, []string{*etcdData})
	} else {
		persisted, err = writesInHistory(*restURL, reports)
	}
	if err != nil {
		return "", fmt.Errorf("read the order of the writes: %w", err)
	}

	config := validate.Config{ExpectRevisionUnique: mix.ExpectUniqueRevision()}
	result := validate.ValidateAndReturnVisualize(logger, config, withoutUnappliedPuts(reports, persisted), persisted, 2*time.Minute)
	if err := result.Error(); err != nil {
		logLastSteps(result.Linearization)
		return "", err
	}
	// A part that was skipped is no error to the judge.
	for _, part := range []validate.Result{result.Assumptions, result.Linearization.Result, result.Watch, result.Serializable} {
		if part.Status != validate.Success {
			return "", errors.New("the judge has skipped a part")
		}
	}
	return summarize(reports)
}

// logLastSteps shows where the search for an order has stopped.
func logLastSteps(result validate.LinearizationResult) {
	if result.Status == validate.Success {
		return
	}
	var longest []porcupine.Operation
	for _, order := range slices.Concat(result.Info.PartialLinearizationsOperations()...) {
		if len(longest) < len(order) {
			longest = order
		}
	}
	for _, call := range longest[max(0, len(longest)-20):] {
		log.Println(time.Duration(call.Call), time.Duration(call.Return), result.Model.DescribeOperation(call.Input, call.Output))
	}
}

// send runs the clients until the input ends, and then until each member has reported every event to one watcher.
func send(ctx context.Context, logger *zap.Logger, mix traffic.Traffic, endpoints []string, clients *client.ClientSet) error {
	if err := traffic.CheckEmptyDatabaseAtStart(ctx, logger, endpoints, clients); err != nil {
		return err
	}
	lastRevision := make(chan int64, 1)
	watched := make(chan error, 1)
	go func() {
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg: logger, Endpoints: endpoints, MaxRevisionChan: lastRevision, ClientSet: clients,
		})
	}()

	var running sync.WaitGroup
	finish := make(chan struct{})
	load := traffic.KeyValueMedium
	limiter := rate.NewLimiter(rate.Limit(load.MaximalQPS), load.BurstableQPS)
	keys := traffic.NewKeyStore(10, "key")
	objects := traffic.NewKubernetesStorage()
	err := errors.Join(
		traffic.SimulateKeyValueTraffic(ctx, &running, &load, endpoints, clients, mix, traffic.RunTrafficLoopParam{
			QPSLimiter:                         limiter,
			IDs:                                clients.IdentityProvider(),
			LeaseIDStorage:                     identity.NewLeaseIDStorage(),
			NonUniqueRequestConcurrencyLimiter: traffic.NewConcurrencyLimiter(load.MaxNonUniqueRequestConcurrency),
			KeyStore:                           keys,
			Storage:                            objects,
			Finish:                             finish,
		}),
		traffic.SimulateWatchTraffic(ctx, &running, &traffic.WatchDefault, endpoints, clients, mix, traffic.RunWatchLoopParam{
			Config: traffic.WatchDefault, QPSLimiter: limiter, KeyStore: keys, Storage: objects, Finish: finish, Logger: logger,
		}),
		traffic.SimulateCompactionTraffic(ctx, &running, &traffic.CompactionDefault, endpoints, clients, mix,
			traffic.RunCompactLoopParam{Period: traffic.CompactionDefault.Period, Finish: finish}),
	)
	if err != nil {
		return err
	}
	fmt.Fprintln(verdicts, "ready")
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		return err
	}
	close(finish)
	running.Wait()

	// The judge needs a last write that is known to have succeeded.
	last, err := clients.NewClient(endpoints)
	if err != nil {
		return err
	}
	for attempt := 0; ctx.Err() == nil; attempt++ {
		if written, err := last.Put(ctx, "end", fmt.Sprint(attempt)); err == nil {
			lastRevision <- written.Header.Revision
			return <-watched
		}
		time.Sleep(100 * time.Millisecond)
	}
	return ctx.Err()
}

// summarize counts what was judged. The judge drops failed reads, so a kind of read that always failed would pass.
func summarize(reports []report.ClientReport) (string, error) {
	var succeeded, failed, events int
	for _, client := range reports {
		for _, call := range client.KeyValue {
			message := call.Output.(model.MaybeEtcdResponse).Error
			switch {
			case message == "":
				succeeded++
			case strings.Contains(message, "Unimplemented") || strings.Contains(message, "code = Internal"):
				return "", fmt.Errorf("no fault explains this error: %s", message)
			default:
				failed++
			}
		}
		for _, watch := range client.Watch {
			for _, response := range watch.Responses {
				events += len(response.Events)
			}
		}
	}
	summary := fmt.Sprintf("%d calls, %d more without a result, %d events", succeeded, failed, events)
	if min(succeeded, events) < callsMin {
		return "", fmt.Errorf("only %s", summary)
	}
	return summary, nil
}
