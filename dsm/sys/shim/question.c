// SPDX-License-Identifier: GPL-2.0
/* Processes that wait for an answer of the manager. */
#include <linux/random.h>
#include <linux/spinlock.h>

#include "commands.h"
#include "genl.h"

static LIST_HEAD(questions);
static DEFINE_SPINLOCK(questions_lock);

/* A question is repeated this often, for a manager that was starting or has lost it. */
#define ROUND (HZ / 4)

/* Returns how many other questions of its zone are open. The caller owes dsm_question_close(). */
unsigned int dsm_question_open(struct dsm_question *question, u32 zone)
{
	const struct dsm_question *other;
	unsigned int count = 0;

	*question = (struct dsm_question){ .id = get_random_u64(), .zone = zone };
	init_completion(&question->answered);
	guard(spinlock)(&questions_lock);
	list_for_each_entry(other, &questions, link)
		count += other->zone == zone;
	list_add_tail(&question->link, &questions);
	return count;
}

/* Waits for a quarter of a second. Returns whether the question was answered, or the process killed. */
bool dsm_question_wait(struct dsm_question *question)
{
	return wait_for_completion_killable_timeout(&question->answered, ROUND);
}

/* Returns the answer; 0 if there is none. */
u32 dsm_question_close(struct dsm_question *question)
{
	/* With the lock, nobody is completing the question when it leaves the stack. */
	guard(spinlock)(&questions_lock);
	list_del(&question->link);
	return question->answer;
}

/* Ends the wait of a question; false if it is not open. */
bool dsm_question_answer(u64 id, u32 answer)
{
	struct dsm_question *question;

	guard(spinlock)(&questions_lock);
	list_for_each_entry(question, &questions, link) {
		if (question->id == id) {
			question->answer = answer;
			list_del_init(&question->link);
			complete(&question->answered);
			return true;
		}
	}
	return false;
}
