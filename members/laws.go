// This file lists the laws, which say what this package promises. The code and the tests cite them by their numbers. Each
// stands in the package that keeps it, so "go doc ./members/internal/quorum" prints those of a quorum.
//
//	group      M1   The list              who is in it, and who is up
//	           M2   Without the service   nothing stops
//	           M3   Needs                 a command waits for its head, and follows it to a new address
//	           M4   Health                a machine answers only for its own faults
//	           M5   Exits                 a command starts again, until its machine is to blame
//	           M9   Waits                 none is silent
//	           M11  Reboots               a command starts again
//	           M13  The order of going    a needed group goes last
//	           M19  Planned changes       they wait for the work that they would end
//	           M20  Programs              a change restarts commands, and costs no machine
//	quorum     M6   Founding and joining  only the first machines create a database
//	           M7   Turns                 members leave one at a time
//	           M12  Handing over          a member passes its data on before it stops
//	           M10  Accidents             none erases the disks
//	           M16  The way back          forgotten members return to their slots
//	           M17  Stages                each step that cannot be undone has its own check
//	           M18  A machine's word      a report outranks a list, and a reboot the record
//	           M22  Switchover            a successor comes before a member leaves
//	           M23  Hearsay               the living members outrank an old store
//	gang       M8   Rounds and renting    all ranks run and are rented, or none
//	           M15  Blame                 only the machine at fault is replaced
//	task       M14  The end               a task ends, and stays ended
//	           M21  The deadline          its machines keep it without the service
//
// Most laws name traces. Those are short stories in the directory testdata/traces, which a test plays.

package members
