// Package gitea connects package agents to Gitea Actions. Each machine gets an ephemeral runner,
// which takes one job, so the scaler uses each machine once. Give a [Server] to a ci.Router, start the
// runners with [Boot], and if you like, serve a [Webhook]. example_test.go has the whole service.
//
// The tests use the real server of Gitea 1.25.5, but a stand-in for its runner.
//
// The service registers each runner, so no machine sees a token with which it could register more runners. A start
// script of your own finds the runner's credentials in GITEA_INSTANCE_URL, GITEA_RUNNER_UUID and GITEA_RUNNER_TOKEN.
// GITEA_RUNNER_JSON has them together with the labels, as the content of the runner's file .runner.
//
// Gitea has no way to stop sending jobs to a runner, so a job may arrive just after a drain, and the runner has to
// finish it after SIGTERM. A start script of your own must therefore set runner.shutdown_timeout, which is 0 by
// default, to the duration of your longest job.
package gitea
