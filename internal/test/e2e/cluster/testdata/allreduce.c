// This job makes progress only while all its ranks run. In each step, rank 0 reads a number from the file
// "request", and the ranks count themselves. Rank 0 then appends the number and that count to "checkpoint".
#include <mpi.h>
#include <stdio.h>
#include <unistd.h>

int main(int argc, char **argv) {
	int rank;
	MPI_Init(&argc, &argv);
	MPI_Comm_rank(MPI_COMM_WORLD, &rank);
	for (;; usleep(200000)) {
		int number = 0, one = 1, ranks, done;
		FILE *file = rank == 0 ? fopen("request", "r") : NULL;
		if (file) {
			if (fscanf(file, "%d", &number) != 1) number = 0;
			fclose(file);
		}
		MPI_Request request; // MPI_Allreduce would keep a core busy while it waits
		MPI_Iallreduce(&one, &ranks, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD, &request);
		do {
			usleep(20000);
			MPI_Test(&request, &done, MPI_STATUS_IGNORE);
		} while (!done);
		if (number > 0 && (file = fopen("checkpoint", "a"))) {
			fprintf(file, "%d %d\n", number, ranks);
			fclose(file);
		}
	}
}
