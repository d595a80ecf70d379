/* string.find, match, gmatch and gsub (Lua 5.1 manual, 5.4.1). Lua's own matcher cannot be interrupted
 * and recurses without a limit. This one reports its work, and backtracks on a bounded stack. */
#include "gateway/redis/script/libraries.h"

#include <ctype.h>
#include <string.h>

enum { CHOICES_MAX = 256 };

struct capture {
    const uint8_t *start;
    const uint8_t *end; /* NULL: it captures a position */
};

/* Patterns have no alternation, so backtracking need not restore the captures' bounds: the matcher
 * passes all later parentheses again. */
struct progress {
    const uint8_t *at;
    const uint8_t *pattern;
    int capture_count;
    uint32_t open_captures; /* a bit for each */
};

/* A repetition that can still match with another length. */
struct choice {
    struct progress after;
    const uint8_t *item;
    const uint8_t *shortest; /* NULL: it is lazy, and grows instead */
};

struct matcher {
    lua_State *lua;
    const uint8_t *begin;
    const uint8_t *end;
    const uint8_t *pattern; /* up to a NUL */
    bool anchored;
    const uint8_t *start; /* of the match, which ends at now.at */
    struct progress now;
    struct capture captures[LUA_MAXCAPTURES];
    size_t choice_count;
    struct choice choices[CHOICES_MAX];
};

/* ---- items, which match one character ---- */

static bool class_has(uint8_t name, uint8_t character)
{
    static int (*const tests[UINT8_MAX + 1])(int) = {
        ['a'] = isalpha, ['c'] = iscntrl, ['d'] = isdigit, ['l'] = islower, ['p'] = ispunct,
        ['s'] = isspace, ['u'] = isupper, ['w'] = isalnum, ['x'] = isxdigit};
    int lower = tolower(name);
    if (lower != 'z' && tests[lower] == NULL) {
        return name == character;
    }
    bool member = lower == 'z' ? character == 0 : tests[lower](character) != 0;
    return member == (lower == name);
}

static const uint8_t *item_end(const struct matcher *matcher, const uint8_t *item)
{
    if (*item == '%' && item[1] == 0) {
        luaL_error(matcher->lua, "malformed pattern (ends with '%%')");
    }
    if (*item != '[') {
        return item + (*item == '%' ? 2 : 1);
    }
    const uint8_t *first = item + (item[1] == '^' ? 2 : 1);
    const uint8_t *at = first;
    for (; at == first || *at != ']'; at += *at == '%' && at[1] != 0 ? 2 : 1) {
        if (*at == 0) {
            luaL_error(matcher->lua, "malformed pattern (missing ']')");
        }
    }
    fiber_work((size_t)(at - item));
    return at + 1;
}

static bool item_has(const uint8_t *item, const uint8_t *end, uint8_t character)
{
    if (*item != '[') {
        return *item == '%' ? class_has(item[1], character) : *item == '.' || *item == character;
    }
    bool negated = item[1] == '^';
    bool found = false;
    for (const uint8_t *at = item + (negated ? 2 : 1); !found && at < end - 1;) {
        if (*at == '%') {
            found = class_has(at[1], character);
            at += 2;
        } else if (at[1] == '-' && at + 3 < end) {
            found = at[0] <= character && character <= at[2];
            at += 3;
        } else {
            found = *at++ == character;
        }
    }
    return found != negated;
}

static bool consume(struct matcher *matcher, const uint8_t *item, const uint8_t *end)
{
    fiber_work((size_t)(end - item));
    if (matcher->now.at == matcher->end || !item_has(item, end, *matcher->now.at)) {
        return false;
    }
    matcher->now.at++;
    return true;
}

/* ---- steps: each matches one element of the pattern, or returns false ---- */

static bool step_item(struct matcher *matcher)
{
    const uint8_t *item = matcher->now.pattern;
    const uint8_t *end = item_end(matcher, item);
    bool repeats = *end == '*' || *end == '+' || *end == '?' || *end == '-';
    matcher->now.pattern = repeats ? end + 1 : end;
    if ((!repeats || *end == '+') && !consume(matcher, item, end)) {
        return false;
    }
    const uint8_t *shortest = *end == '-' ? NULL : matcher->now.at;
    for (bool more = repeats && *end != '-'; more;) {
        more = consume(matcher, item, end) && *end != '?';
    }
    if (matcher->now.at != shortest) {
        if (matcher->choice_count == CHOICES_MAX) {
            return luaL_error(matcher->lua, "pattern too complex");
        }
        matcher->choices[matcher->choice_count++] = (struct choice){matcher->now, item, shortest};
    }
    return true;
}

static bool step_open(struct matcher *matcher)
{
    struct progress *now = &matcher->now;
    if (now->capture_count == LUA_MAXCAPTURES) {
        return luaL_error(matcher->lua, "too many captures");
    }
    if (*++now->pattern == ')') {
        now->pattern++;
    } else {
        now->open_captures |= 1U << now->capture_count;
    }
    matcher->captures[now->capture_count++] = (struct capture){now->at, NULL};
    return true;
}

static bool is_open(const struct matcher *matcher, int index)
{
    return (matcher->now.open_captures >> index & 1) != 0;
}

static bool step_close(struct matcher *matcher)
{
    for (int i = matcher->now.capture_count - 1; i >= 0; i--) {
        if (is_open(matcher, i)) {
            matcher->captures[i].end = matcher->now.at;
            matcher->now.open_captures ^= 1U << i;
            matcher->now.pattern++;
            return true;
        }
    }
    return luaL_error(matcher->lua, "invalid pattern capture");
}

static bool step_balanced(struct matcher *matcher)
{
    struct progress *now = &matcher->now;
    const uint8_t *pair = now->pattern + 2;
    if (pair[0] == 0 || pair[1] == 0) {
        return luaL_error(matcher->lua, "unbalanced pattern");
    }
    if (now->at == matcher->end || *now->at++ != pair[0]) {
        return false;
    }
    int64_t depth = 1;
    for (; depth > 0 && now->at < matcher->end; now->at++) {
        fiber_work(1);
        depth += *now->at == pair[1] ? -1 : *now->at == pair[0];
    }
    now->pattern = pair + 2;
    return depth == 0;
}

static bool step_frontier(struct matcher *matcher)
{
    struct progress *now = &matcher->now;
    const uint8_t *set = now->pattern + 2;
    if (*set != '[') {
        return luaL_error(matcher->lua, "missing '[' after '%%f' in pattern");
    }
    now->pattern = item_end(matcher, set);
    return !item_has(set, now->pattern, now->at > matcher->begin ? now->at[-1] : 0) &&
           item_has(set, now->pattern, *now->at);
}

static bool step_back_reference(struct matcher *matcher)
{
    struct progress *now = &matcher->now;
    int index = now->pattern[1] - '1';
    if (index < 0 || index >= now->capture_count || is_open(matcher, index)) {
        return luaL_error(matcher->lua, "invalid capture index");
    }
    struct capture capture = matcher->captures[index];
    if (capture.end == NULL || capture.end - capture.start > matcher->end - now->at) {
        return false;
    }
    size_t size = (size_t)(capture.end - capture.start);
    fiber_work(size);
    now->pattern += 2;
    now->at += size;
    return memcmp(capture.start, now->at - size, size) == 0;
}

static bool step(struct matcher *matcher)
{
    const uint8_t *pattern = matcher->now.pattern;
    fiber_work(1);
    if (*pattern == '(' || *pattern == ')') {
        return *pattern == '(' ? step_open(matcher) : step_close(matcher);
    }
    if (*pattern == '$' && pattern[1] == 0) {
        matcher->now.pattern++;
        return matcher->now.at == matcher->end;
    }
    if (*pattern == '%' && (pattern[1] == 'b' || pattern[1] == 'f')) {
        return pattern[1] == 'b' ? step_balanced(matcher) : step_frontier(matcher);
    }
    return *pattern == '%' && isdigit(pattern[1]) ? step_back_reference(matcher)
                                                  : step_item(matcher);
}

static bool backtrack(struct matcher *matcher)
{
    for (; matcher->choice_count > 0; matcher->choice_count--) {
        struct choice *choice = &matcher->choices[matcher->choice_count - 1];
        matcher->now = choice->after;
        if (choice->shortest != NULL && choice->after.at > choice->shortest) {
            matcher->now.at = --choice->after.at;
            return true;
        }
        if (choice->shortest == NULL && consume(matcher, choice->item, choice->after.pattern - 1)) {
            choice->after.at++;
            return true;
        }
    }
    return false;
}

/* Finds the first match at or after an offset. */
static bool search(struct matcher *matcher, ptrdiff_t offset)
{
    for (; offset <= matcher->end - matcher->begin; offset++) {
        matcher->start = matcher->begin + offset;
        matcher->now = (struct progress){.at = matcher->start, .pattern = matcher->pattern};
        matcher->choice_count = 0;
        bool possible = true;
        while (possible && *matcher->now.pattern != 0) {
            possible = step(matcher) || backtrack(matcher);
        }
        if (possible || matcher->anchored) {
            return possible;
        }
    }
    return false;
}

/* ---- the library's functions ---- */

/* The subject and the pattern are the first two values on the stack. */
static void matcher_init(struct matcher *matcher, lua_State *lua, bool may_anchor)
{
    struct bytes subject = vm_check_bytes(lua, 1);
    const uint8_t *pattern = vm_check_bytes(lua, 2).data;
    matcher->lua = lua;
    matcher->begin = subject.data;
    matcher->end = subject.data + subject.size;
    matcher->anchored = may_anchor && *pattern == '^';
    matcher->pattern = matcher->anchored ? pattern + 1 : pattern;
}

static ptrdiff_t next_offset(const struct matcher *matcher)
{
    return matcher->now.at - matcher->begin + (matcher->now.at == matcher->start);
}

static void push_range(lua_State *lua, const uint8_t *start, const uint8_t *end)
{
    fiber_work((size_t)(end - start) + 1);
    lua_pushlstring(lua, (const char *)start, (size_t)(end - start));
}

/* Number 0 is the whole match, and so is number 1 in a pattern without captures. */
static void push_capture(const struct matcher *matcher, int number)
{
    lua_State *lua = matcher->lua;
    if (number <= 0 || (number == 1 && matcher->now.capture_count == 0)) {
        push_range(lua, matcher->start, matcher->now.at);
    } else if (number > matcher->now.capture_count) {
        luaL_error(lua, "invalid capture index");
    } else if (is_open(matcher, number - 1)) {
        luaL_error(lua, "unfinished capture");
    } else if (matcher->captures[number - 1].end == NULL) {
        lua_pushinteger(lua, matcher->captures[number - 1].start - matcher->begin + 1);
    } else {
        push_range(lua, matcher->captures[number - 1].start, matcher->captures[number - 1].end);
    }
}

static int push_captures(const struct matcher *matcher, int count_min)
{
    int count = matcher->now.capture_count > 0 ? matcher->now.capture_count : count_min;
    luaL_checkstack(matcher->lua, count, "too many captures");
    for (int number = 1; number <= count; number++) {
        push_capture(matcher, number);
    }
    return count;
}

static ptrdiff_t initial_offset(const struct matcher *matcher)
{
    ptrdiff_t size = matcher->end - matcher->begin;
    ptrdiff_t position = luaL_optinteger(matcher->lua, 3, 1);
    ptrdiff_t offset = position < 0 ? size + position : position - 1;
    if (offset < 0) {
        return 0;
    }
    return offset < size ? offset : size;
}

/* A loop over a long subject usually finds each match nearby, which needs no pool thread. */
static bool search_plain(struct matcher *matcher, ptrdiff_t offset, struct bytes text)
{
    enum { NEARBY_BYTES = 64 * 1024 };
    const uint8_t *from = matcher->begin + offset;
    size_t size = (size_t)(matcher->end - from);
    matcher->start = memmem(from, size < NEARBY_BYTES ? size : NEARBY_BYTES, text.data, text.size);
    if (matcher->start == NULL && size > NEARBY_BYTES) {
        vm_expect_work(vm_of(matcher->lua), size);
        matcher->start = memmem(from, size, text.data, text.size);
    }
    if (matcher->start == NULL) {
        return false;
    }
    matcher->now = (struct progress){.at = matcher->start + text.size};
    return true;
}

static int string_find(lua_State *lua)
{
    struct matcher matcher;
    matcher_init(&matcher, lua, true);
    ptrdiff_t offset = initial_offset(&matcher);
    struct bytes pattern = vm_check_bytes(lua, 2);
    bool plain = lua_toboolean(lua, 4) || strpbrk((const char *)pattern.data, "^$*+?.([%-") == NULL;
    if (plain ? !search_plain(&matcher, offset, pattern) : !search(&matcher, offset)) {
        lua_pushnil(lua);
        return 1;
    }
    lua_pushinteger(lua, matcher.start - matcher.begin + 1);
    lua_pushinteger(lua, matcher.now.at - matcher.begin);
    return 2 + push_captures(&matcher, 0);
}

static int string_match(lua_State *lua)
{
    struct matcher matcher;
    matcher_init(&matcher, lua, true);
    if (search(&matcher, initial_offset(&matcher))) {
        return push_captures(&matcher, 1);
    }
    lua_pushnil(lua);
    return 1;
}

/* Its upvalues are the subject, the pattern and the offset. */
static int next_match(lua_State *lua)
{
    struct matcher matcher;
    lua_settop(lua, 0);
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_pushvalue(lua, lua_upvalueindex(2));
    matcher_init(&matcher, lua, false);
    if (!search(&matcher, lua_tointeger(lua, lua_upvalueindex(3)))) {
        return 0;
    }
    lua_pushinteger(lua, next_offset(&matcher));
    lua_replace(lua, lua_upvalueindex(3));
    return push_captures(&matcher, 1);
}

static int string_gmatch(lua_State *lua)
{
    vm_check_bytes(lua, 1);
    vm_check_bytes(lua, 2);
    lua_settop(lua, 2);
    lua_pushinteger(lua, 0);
    lua_pushcclosure(lua, next_match, 3);
    return 1;
}

static void add_template(const struct matcher *matcher, luaL_Buffer *out)
{
    struct bytes text = vm_check_bytes(matcher->lua, 3);
    fiber_work(text.size + 1);
    for (size_t i = 0; i < text.size; i++) {
        bool escaped = text.data[i] == '%';
        i += escaped;
        if (escaped && isdigit(text.data[i])) {
            push_capture(matcher, text.data[i] - '0');
            luaL_addvalue(out);
        } else {
            luaL_addchar(out, text.data[i]);
        }
    }
}

static void add_computed(const struct matcher *matcher, luaL_Buffer *out)
{
    lua_State *lua = matcher->lua;
    if (lua_istable(lua, 3)) {
        push_capture(matcher, 1);
        lua_gettable(lua, 3);
    } else {
        lua_pushvalue(lua, 3);
        lua_call(lua, push_captures(matcher, 1), 1);
    }
    if (!lua_toboolean(lua, -1)) {
        lua_pop(lua, 1);
        push_capture(matcher, 0);
    } else if (!lua_isstring(lua, -1)) {
        luaL_error(lua, "invalid replacement value (a %s)", luaL_typename(lua, -1));
    }
    luaL_addvalue(out);
}

static int string_gsub(lua_State *lua)
{
    struct matcher matcher;
    luaL_Buffer out;
    matcher_init(&matcher, lua, true);
    lua_Integer count_max = luaL_optinteger(lua, 4, PTRDIFF_MAX);
    bool computed = lua_istable(lua, 3) || lua_isfunction(lua, 3);
    luaL_argcheck(lua, computed || lua_isstring(lua, 3), 3, "string/function/table expected");
    if (matcher.anchored && count_max > 1) {
        count_max = 1;
    }
    luaL_buffinit(lua, &out);
    const uint8_t *copied = matcher.begin;
    lua_Integer count = 0;
    for (ptrdiff_t offset = 0; count < count_max && search(&matcher, offset); count++) {
        luaL_addlstring(&out, (const char *)copied, (size_t)(matcher.start - copied));
        (computed ? add_computed : add_template)(&matcher, &out);
        copied = matcher.now.at;
        offset = next_offset(&matcher);
    }
    luaL_addlstring(&out, (const char *)copied, (size_t)(matcher.end - copied));
    luaL_pushresult(&out);
    lua_pushinteger(lua, count);
    return 2;
}

void script__open_patterns(lua_State *lua)
{
    static const luaL_Reg functions[] = {
        {"find", string_find},    {"match", string_match}, {"gmatch", string_gmatch},
        {"gfind", string_gmatch}, {"gsub", string_gsub},   {NULL, NULL},
    };
    luaL_register(lua, "string", functions);
}
