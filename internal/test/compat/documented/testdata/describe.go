// This program prints the description of each metric that the collectors can export.
package main

import (
	"fmt"
	"log"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/pool"
)

func main() {
	jobs, err := pool.New(pool.Config{Group: "batch", Max: 1, MaxJobTime: time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	descriptions := make(chan *prometheus.Desc)
	go func() {
		defer close(descriptions)
		promprovisioning.NewCollector(new(metrics.Collector), new(metrics.Monitor).Status).Describe(descriptions)
		promprovisioning.NewConditionCollector(nil).Describe(descriptions)
		promprovisioning.NewPoolCollector(jobs).Describe(descriptions)
	}()
	for description := range descriptions {
		fmt.Println(description)
	}
}
