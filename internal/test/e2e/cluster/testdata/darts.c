// This job estimates pi from random points, and prints how many fell into the circle. Each step and rank has its own
// points, so the result differs if any is left out or counted twice. task_linux_test.go describes the files.
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { STEPS = 70, CHECKPOINT_INTERVAL = 10, POINTS = 10000 };

static int rank, ranks;

static long sum(long part) {
	long total;
	int done;
	MPI_Request request; // MPI_Allreduce would keep a core busy while it waits
	MPI_Iallreduce(&part, &total, 1, MPI_LONG, MPI_SUM, MPI_COMM_WORLD, &request);
	do {
		usleep(20000);
		MPI_Test(&request, &done, MPI_STATUS_IGNORE);
	} while (!done);
	return total;
}

static void write_pair(const char *name, const char *mode, long first, long second) {
	FILE *file = fopen(name, mode);
	if (!file || fprintf(file, "%ld %ld\n", first, second) < 0 || fclose(file)) abort();
}

// allowed_steps needs all ranks, so a job that is held notices a fault as one that computes does.
static long allowed_steps(void) {
	long limit = 0;
	if (rank == 0) {
		FILE *file = fopen("allowed", "r");
		if (!file || fscanf(file, "%ld", &limit) != 1 || fclose(file)) abort();
	}
	return sum(limit);
}

static void hold(long first, long done) {
	if (done < allowed_steps()) return;
	if (rank == 0) write_pair("holds", "a", first, done);
	while (done >= allowed_steps()) usleep(500000);
}

static long count_hits(long step) {
	long hits = 0;
	srand48(step * ranks + rank);
	for (int i = 0; i < POINTS; i++) {
		double x = drand48(), y = drand48();
		hits += x * x + y * y < 1;
	}
	return hits;
}

// Over TCP, MPI_Finalize hangs if one rank gets through it while another still polls in sum. So the ranks first meet
// outside MPI: each adds a byte to a file.
static void finalize(void) {
	FILE *file = fopen("finished", "a");
	if (!file || fputc('.', file) == EOF || fclose(file)) abort();
	for (struct stat met = {0}; met.st_size < ranks; usleep(20000))
		if (stat("finished", &met)) abort();
	MPI_Finalize();
}

int main(int argc, char **argv) {
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	MPI_Comm_size(MPI_COMM_WORLD, &ranks);
	if (rank == 0) unlink("finished"); // of an earlier run, if there was one
	long first = 0, hits = 0;
	FILE *saved = fopen("checkpoint", "r");
	if (saved && (fscanf(saved, "%ld %ld", &first, &hits) != 2 || fclose(saved))) abort();
	for (long step = first; step < STEPS; step++) {
		hold(first, step);
		hits += sum(count_hits(step));
		if (rank == 0 && (step + 1) % CHECKPOINT_INTERVAL == 0) {
			write_pair("checkpoint.new", "w", step + 1, hits);
			if (rename("checkpoint.new", "checkpoint")) abort();
		}
	}
	if (rank == 0) printf("result: %ld hits, so pi is near %.4f\n", hits, 4.0 * hits / STEPS / ranks / POINTS);
	finalize();
}
