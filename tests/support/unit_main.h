/* The build includes this header first in each unit test file that shares a program with others.
 * It renames the file's main() to UNIT_MAIN, which the program's generated main() calls. */
#ifndef TESTS_SUPPORT_UNIT_MAIN_H
#define TESTS_SUPPORT_UNIT_MAIN_H

int UNIT_MAIN(int argc, char **argv);

#define main(...) UNIT_MAIN([[maybe_unused]] int argc, [[maybe_unused]] char **argv)

#endif
